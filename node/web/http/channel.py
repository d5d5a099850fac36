"""What carries the messages of one live socket: a WebSocket, or a request on a guest link."""

import zlib
from abc import ABC, abstractmethod
from collections.abc import Callable
from dataclasses import dataclass
from functools import cached_property
from typing import TypeAlias

from node.web.http.budget import Client, Ticket

MESSAGE_BYTES_MAX = 64 << 10
"""The limit on a client's message, both before and after it is inflated."""
SOCKET_BYTES = 24 << 10
"""The memory of an idle live socket, whose seat has a few bets."""


class Piece:
    """A part of a message's text. It is deflated once, however many messages contain it."""

    def __init__(self, text: bytes, *, is_random: bool = False) -> None:
        """Wrap `text`, which is UTF-8. If it `is_random`, DEFLATE skips the search for matches."""
        self.text = text
        self._strategy = zlib.Z_HUFFMAN_ONLY if is_random else zlib.Z_DEFAULT_STRATEGY

    @cached_property
    def deflated(self) -> bytes:
        """Whole DEFLATE blocks that refer to no earlier ones, so that pieces can be joined."""
        # A small piece takes less time than setting up the default tables (`bench.crowd`).
        compressor = zlib.compressobj(wbits=-13, memLevel=5, strategy=self._strategy)
        return compressor.compress(self.text) + compressor.flush(zlib.Z_SYNC_FLUSH)


Message: TypeAlias = tuple[Piece, ...]


def text_of(message: Message) -> bytes:
    """Return the whole text of a message."""
    return b"".join(piece.text for piece in message)


@dataclass(slots=True)
class Liveness:
    """What shows whether a channel's client is still there. Times are on trio's clock.

    Attributes:
        listening_since: Since when the channel has waited for input. It is None while the node is
            busy with earlier input, because an answer may then lie unread.
        pinged_at: The time of a ping, until the client sends anything.
        has_said_goodbye: True if the client has closed the channel in order.
    """

    listening_since: float | None = None
    pinged_at: float | None = None
    has_said_goodbye: bool = False

    def quiet_seconds(self, now: float) -> float:
        """Return how long the channel has waited for input, or 0 if it has sent a ping."""
        if self.listening_since is None or self.pinged_at is not None:
            return 0
        return now - self.listening_since

    def unanswered_seconds(self, now: float) -> float:
        """Return how long the channel has waited for the answer to a ping."""
        if self.listening_since is None or self.pinged_at is None:
            return 0
        return now - max(self.listening_since, self.pinged_at)


class Channel(ABC):
    """Carries messages in both directions, and holds a ticket for their memory.

    Attributes:
        ticket: That of the task which calls `receive`. Evicting it closes the channel.
        own_bytes: Its memory while it is idle.
        on_drained: Is called when `is_behind` has become false.
        is_urgent: Returns True if its input is not to wait for the batch of a crowd.
    """

    def __init__(self, ticket: Ticket) -> None:
        """Create a channel, which belongs to the ticket's client until `hold` names another."""
        self.ticket, self.own_bytes = ticket, SOCKET_BYTES
        self.on_drained: Callable[[], None] = lambda: None
        self.is_urgent: Callable[[], bool] = lambda: False
        self.liveness = Liveness()
        self._session_bytes = 0
        self._is_lasting = False
        self._held = ticket.client, 0, False

    def hold(self, client: Client, session_bytes: int) -> None:
        """Charge the channel to `client`, with the memory that its user keeps for it.

        Only this makes the ticket lasting, so a client that is not admitted evicts none that is.
        """
        self._session_bytes, self._is_lasting = session_bytes, True
        self._charge(client)

    def ping(self) -> None:
        """Ask the client for an answer, unless the channel closes by itself when that is silent."""
        return

    def probe(self) -> bool:
        """Return False if the client has stopped answering. Call this again and again.

        This default is for a channel that closes by itself when its client is silent.
        """
        return True

    def _hold_buffers(self) -> None:
        self._charge(self.ticket.client)

    def _charge(self, client: Client) -> None:
        size = self.own_bytes + self._session_bytes + self._buffered_bytes()
        if (held := (client, size, self._is_lasting)) != self._held:
            self._held = held
            self.ticket.hold(client, size, is_lasting=self._is_lasting)

    @abstractmethod
    def _buffered_bytes(self) -> int:
        """Return the memory of the input and the output that wait."""

    @property
    @abstractmethod
    def is_behind(self) -> bool:
        """True while earlier messages wait to be sent."""

    @abstractmethod
    def send(self, message: Message) -> None:
        """Send a message, or queue it. This never waits, and never fails."""

    @abstractmethod
    async def receive(self) -> bytes:
        """Return the client's next message, in a turn of the budget.

        Raises:
            trio.EndOfChannel: The client has closed the channel, or has broken its rules.
        """
