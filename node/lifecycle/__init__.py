"""The life cycle of a node: opening, joining and running tables, and moving between them."""
