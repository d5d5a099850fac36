"""Open links between two computers of a group, without their nodes."""

from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager

import trio

from node.group.peers import Peer, Peers
from node.group.presence import Computer
from node.storage.keystore import Keys
from node.storage.table_file import member_of
from tests.node.group.lobbies import RawPeer
from tests.transport.links import A, B, LinkEnd, credentials, open_link_pair

ANN, BOB = Computer(member_of(A, "Ann")), Computer(member_of(B, "Bob"))


class Links:
    """Bob's links, which Ann dials. `changes` counts the reports to his node."""

    def __init__(self, nursery: trio.Nursery) -> None:
        self.known: set[bytes] = set()
        self.peers = Peers(self.known.__contains__, lambda _: None, self._count)
        self.changes, self._nursery = 0, nursery

    def _count(self) -> None:
        self.changes += 1

    async def connect(
        self, program: str = "", delay: float = 0, master: bytes = A.master
    ) -> tuple[RawPeer, Peer]:
        """Return both ends of a link from one of Ann's programs. It reaches Bob after `delay` s."""
        end = LinkEnd(credentials(Keys(master, program.encode())))
        remote, local = (await open_link_pair(end)).links
        await trio.sleep(delay)

        async def serve() -> None:
            async with aclosing(local):
                await self.peers.serve(local)

        ann = RawPeer(remote, A, "Ann")
        self._nursery.start_soon(ann.run)
        self._nursery.start_soon(serve)
        await trio.sleep(0.001)
        return ann, list(self.peers)[-1]


@asynccontextmanager
async def open_links() -> AsyncIterator[Links]:
    async with trio.open_nursery() as nursery:
        yield Links(nursery)
        nursery.cancel_scope.cancel()
