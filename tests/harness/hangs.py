"""The one limit against hangs. It only ends a run that has failed, so it allows for any machine."""

TIMEOUT_SECONDS = 120
"""The limit for each wait in real time. A script with many waits may take a multiple of it."""
TIMEOUT_MS = 1_000 * TIMEOUT_SECONDS
