"""Checks another table of a game against what this node has stored (PROTOCOL 15.5)."""

from contextlib import closing
from functools import cached_property

from msgspec.structs import replace

from consensus.encoding import decode_as
from consensus.protocol.effects import SealLogged
from node.errors import OperatorError
from node.group.next_table.branches import Branch, fits_history, has_same_rules, may_go_back
from node.group.next_table.facts import Ending, MissedResult
from node.group.next_table.move import may_lose_bets
from node.group.open_group import OpenGroup
from node.group.stored_tables import has_run
from node.proofs.checkpoint import Checkpoint
from node.replica.genesis import MEMBERS_MAX, Descriptor, chain_id_of
from node.replica.loss_limit import LossLimit
from node.replica.names import validate_name
from node.results.branches import is_unplayed
from node.results.evidence import ResultEvidence
from node.results.result_store import ResultStore
from node.results.standings import Decision, HeldResult, Source, winners
from node.results.stored_games import list_games
from node.results.summary import Match, Status
from node.runtime.runtime import ProtocolRuntime
from node.storage.files import exists
from node.storage.journal import open_for_reading
from node.storage.table_file import Table
from node.texts import Text


class OwnHistory:
    """The tables and results that a node has of the game that it is playing."""

    def __init__(self, group: OpenGroup, runtime: ProtocolRuntime) -> None:
        """`runtime` runs the node's current table."""
        self._runtime, self._group = runtime, group
        self._results, self._data_dir = group.results, group.player.data_dir
        self._missed: MissedResult | None = None
        self._ending: Ending | None = None

    def has_played(self, branch: Branch) -> bool:
        """Return True if this node has been at any table of the game of `branch`."""
        own = (held for held in self._results.held(self._group.id) if held.source == Source.OWN)
        games = {held.summary.game for held in own}
        if (cluster := self._group.cluster) is not None:
            games.update(cluster.last_games.values())
        return branch.game in games or has_run(self._data_dir, branch.chain_id)

    def is_later(self, branch: Branch) -> bool:
        """Return True if the results put the game of `branch` after this node's (PROTOCOL 16.7)."""
        own, other = map(self._place, (self._runtime.table.chain_id, branch.chain_id))
        return own is not None and other is not None and other > own

    def _place(self, chain_id: bytes) -> tuple[int, bool] | None:
        """Return a key that orders a table's game, or None if no result of it is stored.

        `GameOrder` puts a game without a stored block first, although it has only just begun.
        """
        if (
            result := self._results.get(chain_id)
        ) is None or result.summary.group != self._group.id:
            return None
        tally = self._results.tally(self._group.id)
        if result.summary.time_ms or result.summary.continues:
            return tally.order.place(result.summary.game), False
        earlier = (game for game, _ in result.follows if game in tally.games)
        return max(map(tally.order.place, earlier), default=-1), True

    def stored_table(self, branch: Branch) -> Table | None:
        """Return this node's last table of another game, unless the group cannot be back at it.

        That rules out a finished match that `branch` reopens, and older rules than the node plays.
        """
        table = self._last_tables.get(branch.game)
        if table is None or table.descriptor.version < self._runtime.table.descriptor.version:
            return None
        is_over = self._results.counts_finished_match(table.chain_id)
        return None if is_over and not branch.is_finished else table

    @cached_property
    def _last_tables(self) -> dict[bytes, Table | None]:
        """The table that this node has used last, by game. A running node deletes none of them."""
        games = list_games(self._data_dir, self._results)
        used = (game for game in games if game.group == self._group.id and not game.is_left)
        return {game.game[1]: game.table for game in used}

    def ending(self) -> Ending | None:
        """Return the result that counts for this node's game, if the game has ended with it."""
        game = self._results.game_at(self._runtime.table.chain_id)
        return self._ending_of(game.chosen) if game and game.chosen else None

    def _ending_of(self, held: HeldResult) -> Ending | None:
        if held.summary.status != Status.ENDED or not held.is_verified:
            return None
        if self._ending is None or self._ending.id != held.id:  # A hall takes long to rank.
            (names,) = winners([[held.summary]]) if held.result.match == Match.FINISHED else ((),)
            # A sole validator can certify any names.
            is_shown = len(names) <= MEMBERS_MAX and not any(validate_name("", n) for n in names)
            self._ending = Ending(held.id, names if is_shown else ())
        is_disputed = self._results.tally(self._group.id).games[held.summary.game].is_disputed(held)
        return Ending(held.id) if is_disputed else self._ending

    def may_enter(self, branch: Branch) -> bool:
        """Return False if a table reopens a finished match, or this node may not return to it."""
        is_over = self._results.counts_finished_match(self._runtime.table.chain_id)
        if is_over and not branch.is_finished:
            return False
        if not exists(self._data_dir.table_dir(branch.chain_id).superseded):
            return True
        own = self._results.own(branch.chain_id)
        return own is not None and may_go_back(own.summary.validators, self._group.identity)

    def has_ended(self, chain_id: bytes) -> bool:
        """Return True if a verified result proves that a table has ended."""
        result = self._results.verified(chain_id)
        return result is not None and result.summary.status == Status.ENDED

    def check_start(self, descriptor: Descriptor, checkpoint: Checkpoint) -> None:
        """Raise `OperatorError` unless a table that starts from `checkpoint` is safe to join."""
        if not has_same_rules(descriptor, self._runtime.table.descriptor):
            raise OperatorError(Text("rejoin_other_history"))
        if has_run(self._data_dir, checkpoint.chain_id):
            root = self._data_dir.table_dir(checkpoint.chain_id).root
            with closing(open_for_reading(root)) as store:
                seals = sorted((seal.height, seal.hash) for seal in store.all_records(SealLogged))
                block = store.final(checkpoint.state.height)
            if not fits_history(checkpoint, seals):
                raise OperatorError(Text("rejoin_other_history"))
            is_start = not (checkpoint.view or checkpoint.seals)
            is_own = is_start or (block is not None and block.hash == checkpoint.block)
            founders = {member.identity for member in descriptor.members}
            if is_own and may_lose_bets(checkpoint.state.membership, founders):
                return  # They may not know the later blocks, which the player agrees to discard.
        identity, table = self._group.identity, self._runtime.table
        is_sibling = all(origin.chain_id != table.chain_id for origin in descriptor.origins)
        members = (*table.first_members(), *checkpoint.state.membership.members)
        if is_sibling and all(member.identity != identity for member in members):
            return  # The player came after the split, and starts anew there.
        limits = self._limits(descriptor)
        if limits and not any(limit.allows(checkpoint.settled) for limit in limits):
            raise OperatorError(Text("rejoin_takes_chips"))

    def check_new_game(self, checkpoint: Checkpoint) -> None:
        """Raise `OperatorError` if a game that this node never ran has cost its player chips."""
        limit = LossLimit.after(checkpoint.settled, self._group.identity)
        if limit is not None and limit.net < 0 and not self._runtime.replica.has_lost_records:
            raise OperatorError(Text("rejoin_takes_chips"))

    def _limits(self, descriptor: Descriptor) -> list[LossLimit]:
        """Return the player's limit here, and that at the table where `descriptor` branched off."""
        identity, table = self._group.identity, self._runtime.table
        if (limit := self._runtime.replica.loss_limit()) is None:
            return []
        limits = [replace(limit, seq=0)]  # Actions cannot be replayed at another table.
        theirs = {origin.chain_id for origin in descriptor.origins}
        shared = (o.chain_id for o in reversed(table.descriptor.origins) if o.chain_id in theirs)
        own = next(filter(None, map(self._results.own, shared)), None)
        if table.chain_id not in theirs and own and (player := own.summary.player(identity)):
            limits.append(LossLimit(limit.keys, player.bought_in, own.floor - player.bought_in))
        return limits

    def missed_result(self, witness: bytes) -> MissedResult | None:
        """Return the result with which others have continued this node's game, or None.

        The computer `witness` was a validator there. The result has a block, is verified and
        undecided, and takes at most the player's bets. It is not weaker than one that the player
        has confirmed.
        """
        game = self._runtime.table.descriptor.continues or self._runtime.table.chain_id
        candidates = [
            held
            for held in self._results.held(self._group.id)
            if held.summary.continues == game and witness in held.summary.validators
            if held.source == Source.VERIFIED and not self._results.own(held.summary.chain_id)
            if not is_unplayed(held)
        ]
        held = max(candidates, key=lambda held: held.rank, default=None)
        if held is None or held.decision or not held.result.evidence:
            return None
        tallied = self._results.tally(self._group.id).games[game]
        has_confirmed = tallied.chosen is not None and tallied.chosen.decision == Decision.CONFIRMED
        is_weaker = has_confirmed and tallied.states.get(held.id) == "replaced"
        if is_weaker or tallied.takes_more_than_bets(held):
            return None
        summary = held.summary
        if self._missed is None or self._missed.id != held.id:
            descriptor = decode_as(held.result.evidence, ResultEvidence).descriptor
            dealers = tuple(p.name for p in summary.players if p.identity in summary.validators)
            branch = Branch(chain_id=summary.chain_id, descriptor=descriptor, dealers=dealers)
            self._missed = MissedResult(held.id, branch, self._ending_of(held))
        return self._missed if summary.player(self._group.identity) else None


def has_final_block(results: ResultStore, descriptor: Descriptor) -> bool:
    """Return True if a verified result has a block of this table.

    That proves that all needed founders have voted there, whatever they say now.
    """
    result = results.verified(chain_id_of(descriptor))
    return result is not None and result.summary.height > descriptor.start_height
