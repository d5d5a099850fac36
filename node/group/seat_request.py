"""This node's request for a seat at a peer's lobby or table."""

from collections.abc import Awaitable, Callable, Sequence

from node.errors import OperatorError, printable_line
from node.group.peers import Peers
from node.group.presence import REFUSAL_CHARS_MAX, Answer, Presence
from node.network.address_book import AddressEntry
from node.texts import Text, Wording, as_clause
from node.watched import Watched

REFUSAL_CODES = frozenset({
    "join_declined", "join_declined_needs_link", "join_link_expired", "join_lobby_full",
    "join_name_in_use", "join_removed", "join_seat_contested", "receipt_closed_table",
    "receipt_duplicate_member", "receipt_locked", "receipt_removed", "receipt_table_full",
})  # fmt: skip
"""The only messages that a peer can select, so that it cannot imitate this node's own."""


def refusal_answer(reason: Wording) -> Answer:
    """Return the answer that refuses a computer's join request."""
    clause = as_clause(reason)[:REFUSAL_CHARS_MAX]
    if isinstance(reason, str) or reason.code not in REFUSAL_CODES:
        return Answer(refusal=clause)
    name, count = reason.values.get("name"), reason.values.get("count", 0)
    assert isinstance(count, int), "a count selects the plural form"
    return Answer(refusal=clause, code=reason.code, name=(str(name),) if name else (), count=count)


def refusal_text(answer: Answer, host: str) -> Text:
    """Return the message for a refusal by the peer named `host`."""
    if answer.code not in REFUSAL_CODES:
        return Text("join_refused", {"name": host, "detail": printable_line(answer.refusal)})
    (name,) = answer.name or (host,)
    return Text(answer.code, {"host": host, "name": name, "count": answer.count})


class SeatRequest:
    """Knows which peer this node asks for a seat, and waits for that peer's answer."""

    def __init__(
        self,
        peers: Peers,
        stepped: Watched[int],
        wake: Callable[[], None],
        take_seat: Callable[[Presence, Sequence[AddressEntry]], Awaitable[None]],
        has_seat: Callable[[], bool],
    ) -> None:
        """`take_seat` is called with the status of a peer that admits this node to its table."""
        self._peers, self._stepped, self._wake = peers, stepped, wake
        self._take_seat, self._has_seat = take_seat, has_seat
        self._asking: tuple[bytes, bytes] | None = None

    @property
    def inviter(self) -> bytes:
        """The identity key of the peer that is being asked, or empty."""
        return self._asking[0] if self._asking else b""

    @property
    def secret(self) -> bytes:
        """The secret of that peer's invite, or empty."""
        return self._asking[1] if self._asking else b""

    def begin(self, inviter: bytes, secret: bytes = b"") -> None:
        """Ask `inviter` from the next step on, unless a request is already in progress."""
        self._asking = self._asking or (inviter, secret)

    def withdraw(self) -> None:
        """Stop asking."""
        self._asking = None

    async def wait_for_inviter(self) -> bytes:
        """Return `inviter` once there is one, or empty once this node has its next table."""
        while not (self._has_seat() or self.inviter):
            await self._stepped.changed.wait()
        return b"" if self._has_seat() else self.inviter

    async def wait_for_seat(self) -> None:
        """Wait until this node has its next table, or the request is withdrawn.

        Raises:
            OperatorError: The peer refuses, or sends an invalid table.
        """
        asking = self._asking
        assert asking is not None, "the caller has chosen the peer"
        try:
            self._wake()
            while not self._has_seat() and self._asking is asking:
                changed, presence = self._stepped.changed, self._peers.presences().get(asking[0])
                if presence is not None and presence.answer:
                    (answer,), name = presence.answer, presence.sender.member.nickname
                    if answer.refusal:
                        raise OperatorError(refusal_text(answer, name))
                    if answer.members:
                        await self._take_seat(presence, answer.members)
                await changed.wait()
        finally:
            if self._asking is asking:
                self._asking = None
            self._wake()
