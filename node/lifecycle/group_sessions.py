"""What a node says on a link to a computer of its group that is at another table."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

import trio

from consensus.encoding import DecodeError
from node.lifecycle.next_game import NextGameService
from node.lifecycle.rejoining import POLL_SECONDS, Rejoining
from node.lifecycle.result_exchange import ResultExchange
from node.lifecycle.table_offer import offer_frame, parse_offer
from node.network.frames import ServiceFrame
from transport.link import Link


@dataclass(frozen=True, slots=True)
class GroupSessions:
    """Connects each group link to the three services that use it (PROTOCOL 14.5)."""

    rejoining: Rejoining
    next_game: NextGameService
    exchange: ResultExchange

    def knows(self, identity: bytes) -> bool:
        """Return True if the computer with this identity key may open a group link."""
        return self.rejoining.knows(identity)

    def open_session(self, link: Link) -> "_Session":
        """Return the session for a new group link."""
        return _Session(self.rejoining, self.next_game, self.exchange, link)


class _Session:
    """One end of a group link."""

    def __init__(
        self, rejoining: Rejoining, next_game: NextGameService, exchange: ResultExchange, link: Link
    ) -> None:
        self._rejoining, self._peer, self._chain_id = rejoining, link.peer, link.peer_chain_id
        self._results = exchange.open(link.peer)
        self._next_game = next_game

    async def run(self, send: Callable[[bytes], Awaitable[None]]) -> None:
        """Exchange results, and send this node's offer whenever it changes, until cancelled."""
        admission = self._rejoining.runtime.admission
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._results.run, send)
                for frame in self._next_game.hello(self._peer):
                    await send(frame)
                sent = b""
                while True:
                    if (offer := self._rejoining.offer_to(self._peer)) is not None:
                        admission.expect_return(self._peer)
                    if (frame := offer_frame(offer)) != sent:
                        sent = frame
                        await send(frame)
                    await trio.sleep(POLL_SECONDS)
        finally:
            self._rejoining.on_link_closed(self._peer)

    def receive(self, frame: bytes) -> bool:
        """Handle a result, an offer or a next table. Return False for anything else."""
        if frame[0] == ServiceFrame.RESULT:
            return self._results.receive(frame)
        if frame[0] == ServiceFrame.NEXT_GAME:
            return self._next_game.receive(self._peer, frame)
        if frame[0] != ServiceFrame.TABLE_OFFER:
            return False
        try:
            self._rejoining.receive_offer(self._peer, self._chain_id, parse_offer(frame))
        except DecodeError:
            return False
        return True
