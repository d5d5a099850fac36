"""`make release-check`: run every long test suite on one commit, and report the results."""
