"""Runs `bitcraps`, but a computer that is alone does not look for others before its next game."""

from unittest.mock import patch

from node.__main__ import main

if __name__ == "__main__":
    with patch("node.group.next_table.situation.ALONE_MS", 0):
        main()
