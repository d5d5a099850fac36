"""Definitions shared by consensus and the beacon: messages, effects, validators."""
