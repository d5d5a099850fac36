"""Finds and checks the other tables and the lobbies of a node's group (PROTOCOL 15.5).

`next_table/offers.py` decides which of them are offered to the player.
"""

import math
from contextlib import suppress
from functools import partial
from weakref import WeakKeyDictionary

import trio
from msgspec.structs import replace

from node.errors import OperatorError
from node.game.versions import NEWEST_RULES
from node.group.driver import Driver
from node.group.next_table.branches import Branch
from node.group.next_table.facts import Ending, OtherLobby, OtherTable
from node.group.next_table.offers import Offer
from node.group.next_table.signatures import needed_founders
from node.group.next_table.situation import Situation
from node.group.next_table.terms import validate_terms
from node.group.open_group import OpenGroup
from node.group.peers import Peer
from node.group.presence import Presence
from node.group.roles.own_history import OwnHistory, has_final_block
from node.group.stored_tables import has_run, may_have_run
from node.network import mdns
from node.proofs.checkpoint import Checkpoint
from node.replica.genesis import ADDRESSES_MAX
from node.runtime.runtime import ProtocolRuntime
from node.storage.table_file import Table
from node.texts import Text
from transport.base import parse_address

SEARCH_DELAY_SECONDS = 6.0
"""The delay before a node first searches the LAN for other tables of its group.

It is also the pause between searches while the node's table has no quorum.
"""
SEARCH_SECONDS = 30.0
"""The pause between searches of the LAN for the group's other tables.

It applies if the node's own table has ended, or if one of its computers is missing.
"""
NEW_NETWORK_SECONDS = 15.0
"""How long the pause between searches is short after this computer has joined a network or woken.

If the other computers have moved too, only a search finds them. Within this time they advertise
their new addresses, and the links to the old ones time out.
"""
NEW_NETWORK_PAUSE_SECONDS = 1.0


class OtherTables:
    """The group's other tables, as a node sees them from the table that `runtime` runs."""

    def __init__(self, group: OpenGroup, runtime: ProtocolRuntime) -> None:
        """Start without having heard of another table."""
        self._group, self._runtime = group, runtime
        self._history = OwnHistory(group, runtime)
        self._tables = WeakKeyDictionary[Peer, Table | None]()  # Verified once for each link.

    def read(self) -> list[OtherTable]:
        """Return the table of each known computer that is linked and at another table."""
        found = []
        for identity, (peer, presence) in self._group.peers.heard().items():
            is_at_table = presence.table and (presence.dealers or presence.online)
            if peer.is_member or not (is_at_table and self._group.knows(identity)):
                continue
            if (table := self._verified(peer, presence)) is None:
                continue
            if not presence.is_finished or self._history.has_ended(table.chain_id):
                branch = Branch(
                    chain_id=table.chain_id, descriptor=table.descriptor, dealers=presence.dealers,
                    is_live=bool(presence.online), is_finished=bool(presence.is_finished),
                )  # fmt: skip
                found.append(self._with_history(identity, branch))
        return found

    def read_lobbies(self) -> list[OtherLobby]:
        """Return the lobby of each known computer that is linked. A server enters none."""
        group = self._group
        return [
            OtherLobby(
                identity, _addresses_of(peer, presence), self._history.missed_result(identity)
            )
            for identity, (peer, presence) in group.peers.heard().items()
            for lobby in presence.hosted
            if not peer.is_member and group.knows(identity) and group.player.unattended is None
            if validate_terms(lobby.terms) is None
        ]

    def read_ending(self) -> Ending | None:
        """Return the value of `TableFacts.read_ending`."""
        has_ended = self._runtime.replica.final.membership.has_ended
        return None if has_ended else self._history.ending()

    def _verified(self, peer: Peer, presence: Presence) -> Table | None:
        if peer not in self._tables:
            (signed,) = presence.table
            sent = Table(signed.descriptor, signed.accepts, signed.addresses)
            is_valid = sent.chain_id != self._runtime.table.chain_id and not sent.validate()
            self._tables[peer] = sent if is_valid else None
        return self._tables[peer]

    def _with_history(self, inviter: bytes, branch: Branch) -> OtherTable:
        """Add what this node's own files say about a table."""
        history, own = self._history, self._runtime.table
        is_needed = self._group.identity in needed_founders(branch.descriptor)
        other = OtherTable(
            inviter=inviter, branch=branch,
            has_block=has_final_block(self._group.results, branch.descriptor),
            may_have_voted=is_needed and may_have_run(self._group.player.data_dir, branch.chain_id),
        )  # fmt: skip
        if branch.game == (own.descriptor.continues or own.chain_id):
            return replace(other, may_enter=history.may_enter(branch))
        # A game that this node has played can be checked only from its own table of it.
        is_new = not history.has_played(branch)
        other = replace(
            other, may_enter=is_new and branch.descriptor.version == NEWEST_RULES,
            missed=history.missed_result(inviter),
        )  # fmt: skip
        if self._group.player.unattended is not None:  # A cluster founds its next game by itself.
            return other
        return replace(
            other, is_new=is_new, is_later=history.is_later(branch),
            stored=None if is_new else history.stored_table(branch),
        )  # fmt: skip

    def check(self, offer: Offer, table: Table, checkpoint: Checkpoint | None) -> None:
        """Raise `OperatorError` unless `table` is that of `offer`, and is safe to join."""
        if table.chain_id != offer.chain_id:
            raise OperatorError(Text("offer_changed"))
        if checkpoint is None:
            return
        if offer.meeting is None:
            self._history.check_new_game(checkpoint)
        elif not has_run(self._group.player.data_dir, table.chain_id):
            self._history.check_start(table.descriptor, checkpoint)

    async def search_lan(self, nursery: trio.Nursery, driver: Driver) -> None:
        """Look for the group's known computers on the LAN by mDNS, and dial those without a link.

        The search repeats until cancelled, but is skipped while the table is running and all of
        its computers are linked. Each step of `driver` can make it due.
        """
        group, runtime = self._group, self._runtime
        await trio.sleep(SEARCH_DELAY_SECONDS)
        searched_at = trio.current_time() - SEARCH_SECONDS  # No pause applies to the first search.
        while True:
            await self._wait_until_search_is_due(driver, searched_at)
            if mdns.lan_address(runtime.bound_addresses[0]) is not None:
                with suppress(OperatorError):
                    for invite in await mdns.browse_invites(runtime.table.descriptor.group):
                        is_linked = invite.host in {group.identity, *group.peers.heard()}
                        if group.knows(invite.host) and not is_linked:
                            dial = partial(runtime.mesh.dial_group_member, invite.host)
                            nursery.start_soon(dial, *map(parse_address, invite.addresses))
            searched_at = trio.current_time()

    async def _wait_until_search_is_due(self, driver: Driver, searched_at: float) -> None:
        while trio.current_time() < (due_at := searched_at + self._search_pause(driver.situation)):
            with trio.move_on_at(due_at):
                await driver.stepped.changed.wait()

    def _search_pause(self, now: Situation) -> float:
        """Return the seconds between two searches of the LAN, or `inf` if none is needed."""
        runtime = self._runtime
        if now.has_company:  # A missing member may have opened a lobby at a new address.
            peers = (peer.identity for peer in runtime.mesh.other_peers)
            is_complete = all(key in now.facts.heard or not self._group.knows(key) for key in peers)
            return math.inf if is_complete else SEARCH_SECONDS
        if trio.current_time() < runtime.mesh.woke_at + NEW_NETWORK_SECONDS:
            return NEW_NETWORK_PAUSE_SECONDS
        is_stalled = not (now.is_live or runtime.replica.final.membership.has_ended)
        return SEARCH_DELAY_SECONDS if is_stalled else SEARCH_SECONDS


def _addresses_of(peer: Peer, presence: Presence) -> tuple[str, ...]:
    """Return where a peer listens, beginning with the address at which it has answered."""
    reached = [peer.link.remote] if peer.link.path.name in {"tcp", "udp"} else []
    return tuple(dict.fromkeys((*reached, *presence.sender.addresses)))[:ADDRESSES_MAX]
