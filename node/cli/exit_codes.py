"""Exit codes that several commands share."""

EXIT_INTERRUPTED = 130
"""Exit code that shells report for a program stopped by Ctrl-C: 128 + SIGINT."""
EXIT_USAGE = 64
"""Usage error (EX_USAGE in sysexits.h) of commands whose exit code 2 means "inconclusive"."""
