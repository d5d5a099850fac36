"""Byte streams over Bluetooth Low Energy (PROTOCOL 14.4)."""
