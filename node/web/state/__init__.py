"""The state that a page is shown, and the messages that carry it."""
