"""Authenticated, encrypted links that carry opaque frames over TCP, UDP and Bluetooth."""
