"""Errors whose message is shown to the person who runs the node."""

import sys
from pathlib import Path

from node.system import quote_path


class OperatorError(Exception):
    """An error in the configuration, files or environment. Its message is shown to the user."""


class LeftTableError(OperatorError):
    """Raised when a node exits normally because the validators have removed its member."""

    def __init__(self, table: str) -> None:
        """Build the message for the table named `table`."""
        super().__init__(
            f"the other players have removed you from {table!r}; your result stays in the standings"
        )


INVALID_ACTION = "cannot forward this action"
"""Start of the message for a guest's action that is refused, and should not be sent again."""

NODE_ENDED = "the node has stopped; see its terminal or `node.log` for the reason"


class NodeEndedError(OperatorError):
    """Raised in a client when its node has stopped. Only the node's own output has the reason."""

    def __init__(self) -> None:
        """Use a fixed message that refers to the node's terminal and log."""
        super().__init__(NODE_ENDED)


def install_hint(extra: str) -> str:
    """Return the instruction that adds the optional dependencies `extra` to this installation.

    The command names the source directory. BitCraps is on no package index, so a command that named
    the project could install someone else's package.
    """
    if Path(sys.prefix, "uv-receipt.toml").exists():
        command = "uv tool install"
    elif Path(sys.prefix, "pipx_metadata.json").exists():
        command = "pipx install --force"
    else:
        command = " ".join(map(quote_path, (sys.executable, "-P", "-m", "pip", "install", "-e")))
    return f'in the BitCraps source directory, run `{command} ".[{extra}]"`'


def printable(text: str) -> str:
    """Replace the terminal control characters in text that may come from a peer or a file."""
    return "".join(c if c.isprintable() or c == "\n" else "\N{REPLACEMENT CHARACTER}" for c in text)


def printable_line(text: str) -> str:
    """Like `printable`, but also join the lines, so that the text cannot imitate other output."""
    return printable(" ".join(text.split()))
