"""Bots and their betting strategies."""
