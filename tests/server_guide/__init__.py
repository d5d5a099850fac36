"""Follows the server guide's steps for systemd, in containers with a minimal Debian."""
