"""Location and launch flags of the Chromium used for web UI tests and benchmarks."""

import os
import shutil

CHROMIUM = os.environ.get("CHROMIUM") or shutil.which("chromium") or shutil.which("google-chrome")
CHROMIUM_ARGS = (
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-gpu",
    "--disable-sync",
    "--no-first-run",
)
"""Flags that turn off Chromium's background network requests, GPU use and first-run setup."""
