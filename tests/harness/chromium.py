"""Location and launch flags of the Chromium used for web UI tests and benchmarks."""

import os
import shutil

_CHOSEN = os.environ.get("CHROMIUM")
FULL_CHROMIUM = _CHOSEN or shutil.which("chromium") or shutil.which("google-chrome")
"""A complete browser, with user profiles and their settings."""
CHROMIUM = _CHOSEN or shutil.which("chromium-headless-shell") or FULL_CHROMIUM
"""The headless shell has the same web engine, and needs much less CPU time to open a page."""
CHROMIUM_ARGS = (
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-gpu",
    "--disable-sync",
    "--no-first-run",
)
"""Flags that turn off Chromium's background network requests, GPU use and first-run setup."""
