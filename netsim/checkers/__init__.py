"""Safety, accounting and fairness checks, independent of the code under test."""
