"""Errors whose message is shown to the person who runs the node."""

import enum
import errno
import os
import re
import sys
import unicodedata
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import override

from node.system import quote_path
from node.texts import Text, Wording, as_clause

UNEXPECTED_ERROR = Text("unexpected_error")
_SHORTAGES = {errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EMFILE, errno.ENFILE, errno.ENOMEM}
"""The system's error codes for a resource that has run out."""
_SPELLING = re.compile(
    "[\u06dd\u0890\u0891\u08e2\u180e\u200c\u200d\U000110bd\U000110cd\U000e0020-\U000e007f]"
)
"""Matches the format characters that a valid name may have, such as joiners (PROTOCOL 18)."""
_SECRET = re.compile(r"[A-Za-z0-9_-]{22,}")
"""Every secret has at least 16 bytes, which are 22 characters in base64url."""


class ErrorCode(enum.StrEnum):
    """The machine-readable reason why a request failed.

    Only `rate_limited`, `unavailable` and `node_ended` are worth a retry.
    """

    INVALID = "invalid"
    UNAUTHORIZED = "unauthorized"
    NEEDS_LINK = "needs_link"
    FORBIDDEN = "forbidden"
    NOT_FOUND = "not_found"
    WRONG_METHOD = "wrong_method"
    REFUSED = "refused"
    UNAPPROVED_COMPUTERS = "unapproved_computers"
    NO_TABLE = "no_table"
    INTERNAL = "internal"
    RATE_LIMITED = "rate_limited"
    UNAVAILABLE = "unavailable"
    NODE_ENDED = "node_ended"


class OperatorError(Exception):
    """An error in a request, the configuration, files or environment, shown to the user.

    The message may appear in the web UI, so it must not name a terminal command or option. Such
    advice belongs in the constructor's `hint`.

    Attributes:
        wording: The message. It is a `Text` if it can occur in ordinary play.
        code: What the API passes on to its client.
        terminal_text: The message, followed by the hint.
    """

    def __init__(
        self, wording: Wording, code: ErrorCode = ErrorCode.REFUSED, hint: str = ""
    ) -> None:
        """Create an error. `hint` is advice that only a terminal shows, such as an option."""
        message = as_clause(wording)
        super().__init__(message)
        self.wording, self.code = wording, code
        separator = "; " if ": " in message else ": "
        self.terminal_text = message + separator + hint if hint else message

    @override
    def __reduce__(self) -> tuple[object, ...]:
        """Support `pickle`, which would otherwise pass the message to a subclass's constructor."""
        return _restore_error, (type(self), *self.args), vars(self)


def _restore_error(kind: type[OperatorError], *args: object) -> OperatorError:
    return kind.__new__(kind, *args)


class RemovedError(OperatorError):
    """Raised when a node exits normally because the validators have voted its player out."""

    def __init__(self, table: str) -> None:
        """Build the message for the table named `table`."""
        super().__init__(Text("removed_from_table", {"table": repr(table)}))


class NoTableError(OperatorError):
    """Raised in a client when its node is not at a table."""

    def __init__(self, message: Wording, code: ErrorCode = ErrorCode.NO_TABLE) -> None:
        """Create the error. `message` says what the node is doing instead of playing at a table."""
        super().__init__(message, code)


class TableClosedError(NoTableError):
    """Raised in a client when its node closes the table.

    The node may be stopping, moving to another table, or failing.
    """

    def __init__(self) -> None:
        """Create the error with a fixed message, which is also safe to show to guests."""
        super().__init__(Text("game_closed"))


class NodeEndedError(NoTableError):
    """Raised in a client when its node has stopped. Only the node's own output has the reason."""

    def __init__(self) -> None:
        """Create the error with a fixed message, which is also safe to show to guests."""
        super().__init__(Text("node_ended"), ErrorCode.NODE_ENDED)


class FolderError(OperatorError):
    """Raised when a data directory cannot be used at all, so that another one would help."""

    def __init__(self, folder: Path, cause: str) -> None:
        """Create the error for the data directory `folder`."""
        if os.strerror(errno.ENOSPC) in cause:
            super().__init__(cause, hint="free some space on that disk")
        else:
            super().__init__(cause, hint="choose another folder with --data")
        self.folder = folder


class DiskError(OperatorError):
    """Raised when the system fails to read a file that may be intact, and so must be kept."""


class DirectoryInUseError(OperatorError):
    """Raised when another process holds the lock of a data directory."""


@contextmanager
def invalid_input() -> Iterator[None]:
    """Set the code of any `OperatorError` raised in a `with` block to `INVALID`.

    Use it around code that only checks a client's input.
    """
    try:
        yield
    except OperatorError as error:
        error.code = ErrorCode.INVALID
        raise


@contextmanager
def trying_to(action: str) -> Iterator[None]:
    """Replace an `OSError` in a block with the `OperatorError` "cannot ACTION: reason"."""
    try:
        yield
    except OSError as error:
        raise OperatorError(f"cannot {action}: {error.strerror}") from None


def is_explained(error: BaseException) -> bool:
    """Return True for an expected error: an `OperatorError`, or a file or resource error.

    Even a check whether a file exists can raise, for example in another user's directory. The
    error for a missing temporary or current directory names no file.
    """
    if isinstance(error, OSError):
        return bool(error.filename) or error.errno in {errno.ENOENT, *_SHORTAGES}
    return isinstance(error, OperatorError)


def unwrap_operator_error(error: BaseException) -> BaseException:
    """Return the first error of an exception group in which each error `is_explained`.

    Any other exception or group is returned unchanged.
    """
    if not isinstance(error, BaseExceptionGroup) or error.split(is_explained)[1] is not None:
        return error
    return unwrap_operator_error(error.exceptions[0])


def describe_error(error: BaseException) -> str:
    """Describe any error to the player in one line. The details of a bug belong in the log."""
    error = unwrap_operator_error(error)
    if isinstance(error, OSError) and is_explained(error):
        action = f"use {error.filename}" if error.filename else "continue"
        return printable_line(f"cannot {action}: {error.strerror}")
    return printable_line(str(error)) if is_explained(error) else as_clause(UNEXPECTED_ERROR)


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
    if text.isprintable():
        return text
    return "".join(c if _is_harmless(c) else "\N{REPLACEMENT CHARACTER}" for c in text)


def _is_harmless(char: str) -> bool:
    if char.isprintable() or char == "\n" or _SPELLING.match(char):
        return True
    return unicodedata.category(char) == "Cn"  # A phone has newer emoji than Python knows.


def printable_line(text: str) -> str:
    """Like `printable`, but also join the lines, so that the text cannot imitate other output."""
    return printable(" ".join(text.split()))


def without_secrets(text: str) -> str:
    """Replace each word that is long enough to be an invite, a code in a link, or a token."""
    return _SECRET.sub("…", text)


@contextmanager
def unless_results_are_lost() -> Iterator[None]:
    """Ignore that state sync has lost the results of a submission. The caller looks again."""
    try:
        yield
    except NoTableError:
        raise
    except OperatorError:
        pass
