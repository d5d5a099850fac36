"""The stacks and colors that a table takes over from the group's earlier games (PROTOCOL 15.1)."""

from node.game.params import decode_params
from node.group.next_table.facts import Closing
from node.group.next_table.terms import people_after
from node.group.open_group import OpenGroup
from node.group.presence import Terms
from node.replica.genesis import Descriptor
from node.results.people import People
from node.results.standings import progress
from node.results.summary import Result, result_at
from node.runtime.runtime import ProtocolRuntime


class ClosingStacks:
    """Reads from the stored results what people bring to a table, and to the game after it."""

    def __init__(self, group: OpenGroup, runtime: ProtocolRuntime) -> None:
        """`runtime` runs the table."""
        self._group, self._runtime, self._chain_id = group, runtime, runtime.table.chain_id
        self._own: Result | None = None
        self._opening: tuple[People, dict[str, int]] | None = None

    def counts_as(self, identity: bytes, name: str) -> str:
        """Return the name under which a device counts in this table's game."""
        game = self._runtime.table.descriptor.continues or self._chain_id
        return self._group.results.people(self._group.id).name_of(identity, name, game)

    def opening(self) -> dict[str, int]:
        """Return the opening stack that each known person gets at this table, by `name_key`.

        Each join request needs it, so it is cached.
        """
        people = self._group.results.people(self._group.id)  # A change of the results replaces it.
        if self._opening is None or self._opening[0] is not people:
            self._opening = people, self._before_this_table(self._runtime.table.descriptor)
        return self._opening[1]

    def after(self, terms: Terms) -> Closing:
        """Return what a new game with `terms` takes over, if this one goes no further."""
        result, descriptor = self._result(), self._runtime.table.descriptor
        players = result.summary.players
        known = self._group.results.people(self._group.id)
        rows = {  # Founding the next table recognizes its computers.
            p.identity: self.counts_as(p.identity, p.name) if p.guest else p.name for p in players
        }
        names = known.stack_names(rows.items())
        seats = result.seat_stacks()
        stacks = known.stacks((p.identity, names[p.identity], stack) for p, stack in seats)
        is_server = self._group.player.unattended is not None  # It names no earlier visitor.
        people = () if is_server else people_after(descriptor, players)
        return Closing(self._before_this_table(terms) | stacks, people)

    def _before_this_table(self, terms: Terms | Descriptor) -> dict[str, int]:
        """Return each person's buy-in or, if `terms` keep stacks, their stack before this table.

        Raises:
            DecodeError: The parameters are malformed.
        """
        stacks = self._group.results.closing_stacks(self._group.id, before=self._chain_id)
        if not terms.keeps_stacks:
            stacks = dict.fromkeys(stacks, decode_params(terms.params).buy_in)
        return stacks

    def _result(self) -> Result:
        """Return the result of this table, as of the latest block that this node knows.

        That is this node's newest final block, unless the node has verified a peer's result for a
        later block, or the player has confirmed another table of this game.
        """
        runtime = self._runtime
        if self._own is None or self._own.summary.height != runtime.replica.final.height:
            self._own = result_at(runtime.table.descriptor, runtime.replica.final)
        game = self._group.results.game_at(self._chain_id)
        held = game.chosen if game else None
        if held is not None and held.summary.chain_id != self._chain_id:
            return held.result
        if held is not None and held.is_verified:
            return max(held.result, self._own, key=lambda result: progress(result.summary))
        return self._own
