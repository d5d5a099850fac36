"""Add-on: guests who load the page from a static site, and play through a relay."""
