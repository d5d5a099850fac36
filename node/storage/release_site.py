"""The site that is built into a release. `.ci/standalone/find_site.py` replaces this file."""

SITE = ""
