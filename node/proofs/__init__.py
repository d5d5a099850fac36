"""Third-party verification of bets, rolls, receipts and whole data directories."""
