"""The host of a lobby, who sends a joiner whatever a test wants."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import trio
from msgspec.structs import replace

from netsim.cluster.genesis import build_signed_table
from node.game.params import encode_params
from node.group.presence import Answer, Consent, LobbyDescription, Terms
from node.lifecycle.node import NodeOptions
from node.network.address_book import AddressEntry, genesis_entries
from node.network.invite import Invite, format_invite
from node.replica.genesis import Descriptor, build_descriptor
from node.storage.table_file import SignedTable, Table, sign_accept
from tests.node.group.groups import PARAMS, Player, party
from tests.node.group.lobbies import KEYS, RawPeer, listening
from transport.link import Link

GROUP, NONCE, MAL = b"friday's group 1", b"n" * 16, KEYS[0]
TERMS = Terms("Friday", encode_params(PARAMS))
TABLE = build_signed_table([MAL], TERMS.params, nonce=GROUP, nicknames=["Mal"])
Members = Callable[[AddressEntry, AddressEntry], tuple[AddressEntry, ...]]


class Host:
    """Mal's listener. Bob, who agrees to any lobby as a bot does, has followed her invite."""

    def __init__(self, bob: Player) -> None:
        self.bob, self.listener_scope = bob, trio.CancelScope()
        self.closes_links = False
        self._sender, self._peers = trio.open_memory_channel[RawPeer](100)

    async def serve(self, link: Link) -> None:
        if not self.closes_links:
            self._sender.send_nowait(peer := RawPeer(link, MAL, "Mal"))
            await peer.run()

    async def accept(self) -> None:
        """Wait for Bob's next link and his request on it."""
        self.peer = await self._peers.receive()
        self.joiner = (await self.peer.hear(lambda presence: presence.requests)).sender

    def room(self, **changes: object) -> LobbyDescription:
        computers, stacks = (self.peer.own, self.joiner), (PARAMS.buy_in,) * 2
        return replace(LobbyDescription(TERMS, 2, computers, stacks, ("Mal", "Bob")), **changes)

    async def draft(self) -> Descriptor:
        """Show Bob the lobby, and return the descriptor that he expects."""
        await self.peer.send(hosted=(self.room(),))
        (consent,) = (await self.peer.hear(lambda presence: presence.consent)).consent
        members, nonces = (
            (self.peer.own.member, self.joiner.member),
            {self.joiner.identity: consent.nonce},
        )
        return build_descriptor(
            TERMS.name, NONCE, members, TERMS.params, group=GROUP, nonces=nonces
        )

    async def offer(self, draft: Descriptor) -> None:
        await self.peer.send(
            hosted=(self.room(),), consent=(Consent(TERMS, NONCE, draft=(draft,)),)
        )

    async def signed_table(self) -> Table:
        """Get Bob's signature, and return the table without telling him."""
        await self.offer(draft := await self.draft())
        signed = await self.peer.hear(lambda presence: any(c.accept for c in presence.consent))
        accepts = tuple(
            signed.consent[0].accept if member == self.joiner.member else sign_accept(MAL, draft)
            for member in draft.members
        )
        return Table(draft, accepts, ((), ()))

    async def wait_until_handled(self, **fields: Any) -> None:
        """Send a presence, and wait until Bob has acted on it."""
        await self.peer.send(hosted=(self.room(seats=9),), **fields)
        await self.bob.lobby(lambda lobby: lobby.seats == 9)

    async def error(self) -> str:
        error = await self.bob.error()
        assert not self.bob.data_dir.table_ids()
        return error


@asynccontextmanager
async def hostile_host(root: Path, *, confirms: bool = True) -> AsyncIterator[Host]:
    async with party(root) as group:
        host = Host(await group.player("Bob", options=NodeOptions(confirms=confirms)))
        async with listening(MAL, GROUP, host.serve, listener_scope=host.listener_scope) as address:
            host.bob.join(
                format_invite(Invite(GROUP, MAL.identity.public_key, NONCE, (str(address),)))
            )
            yield host


async def send_seat(host: Host, table: SignedTable, members: Members) -> None:
    await host.accept()
    entries = members(genesis_entries(TABLE)[0], AddressEntry(host.joiner.identity, "Bob", ()))
    await host.peer.send(table=(table,), answer=(Answer(members=entries),))
