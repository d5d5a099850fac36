"""Replicated game state: sessions, accounts and the bank, with no network or clock access."""
