"""Choose the table that counts for each game, and find matches without a winner (PROTOCOL 16.3).

A table that continues a game has the ledger of the whole game, so only one table may count. If
several sets of computers have played on separately, the tables of the game form branches.

Anybody can claim any origins, and a sole validator any members. A branch is therefore weighed by
its founders, who have signed it, and only by those who voted at the table where the game split.
"""

from collections import defaultdict
from collections.abc import Sequence
from typing import Literal, TypeAlias

from consensus.protocol.validators import faults_tolerated
from node.results.order import GameOrder
from node.results.standings import Decision, HeldResult, Source, accepted, own_identity
from node.results.summary import Match, Status

WHOLE_GAME_VERSION = 17
"""The first rules version in which a table has its whole game. Older tables of a game add up."""

ResultState: TypeAlias = Literal[
    "played", "verified", "confirmed", "waiting", "rejected", "replaced"
]


class Game:
    """The results that a node holds of one game, and what each means for its standings.

    Attributes:
        chosen: The result of the table that counts, or None if no result is accepted.
        counted: Just `chosen`, except for a game of an older version.
        states: The state of each result by id. It omits those on which there is nothing to decide:
            the earlier tables of `chosen`, and the branches that the player has left.
    """

    def __init__(
        self,
        held: Sequence[HeldResult],
        best: Sequence[HeldResult],
        choices: Sequence[bytes],
        *,
        is_past: bool,
    ) -> None:
        """Judge the results in `held`, of which `best` are `accepted`. See `Labels.choices`.

        `is_past` says that the player has gone on to another game, and left this one's podium.
        """
        verified = [each for each in held if each.is_verified]
        own_last = sorted(verified, key=lambda each: (each.source, each.rank))
        self._tables = {each.summary.chain_id: each for each in own_last}
        chosen = self._choose(held, best, choices)
        self.chosen = chosen = self._best_own(chosen, best) if chosen and is_past else chosen
        self.counted = [chosen] if chosen else []
        if chosen and not _has_whole_game(chosen):
            self.counted = [each for each in best if not _has_whole_game(each)]
        self._counted_ids = {each.id for each in self.counted}
        self._continued = {
            earlier.id
            for later in verified
            for table, _ in later.result.origins
            if (earlier := self._tables.get(table)) and _takes_over(later, earlier)
            if later.decision != Decision.REJECTED
        }
        self._finished = [each for each in verified if each.result.match == Match.FINISHED]
        self.states = {each.id: state for each in held if (state := self._state_of(each))}

    def is_disputed(self, held: HeldResult) -> bool:
        """Return True if `held` has finished a match, and so has a branch at least as large.

        A result that does not count is compared only with the one that does.
        """
        rivals = self._finished if held is self.chosen else self.counted
        return any(self._disputes(rival, held) for rival in rivals)

    def is_elsewhere(self, held: HeldResult) -> bool:
        """Return True if another table counts in place of the table of `held`."""
        if self.chosen is None or self.chosen.summary.chain_id == held.summary.chain_id:
            return False
        return _has_whole_game(self.chosen) or _has_whole_game(held)

    def branch_of(self, held: HeldResult) -> list[HeldResult]:
        """Return the known tables that lead to `held` after the last one that the node attended."""
        branch = [held]
        for table in reversed(_lineage(held)[:-1]):
            if self._has_attended(table):
                break
            if table in self._tables:
                branch.insert(0, self._tables[table])
        return branch

    def takes_more_than_bets(self, held: HeldResult) -> bool:
        """Return True if `held` breaks the loss limit (PROTOCOL 15.5) of the player's own result.

        That is their result of the last table that leads to `held`. Without one, they have no bets.
        """
        me = own_identity(self._tables.values())
        if not (me and _has_whole_game(held)):
            return False
        attended = (self._tables[t] for t in reversed(_lineage(held)) if self._has_attended(t))
        own, after = next(attended, None), held.summary.player(me)
        if own is None or (before := own.summary.player(me)) is None:
            return after is not None and after.net < 0
        if after is None or after.name != before.name or after.bought_in < before.bought_in:
            return True
        return after.net < own.floor - before.bought_in

    def _has_attended(self, table: bytes) -> bool:
        return table in self._tables and self._tables[table].source == Source.OWN

    def _choose(
        self, held: Sequence[HeldResult], best: Sequence[HeldResult], choices: Sequence[bytes]
    ) -> HeldResult | None:
        """Return the table that the player opened or confirmed last, or else the largest branch."""
        if len(best) == 1:
            return best[0]
        in_order = sorted(best, key=lambda each: (len(each.result.origins), each.rank))
        tables = {each.summary.chain_id: each for each in in_order}
        clicked = {table: each for table, each in tables.items() if self._has_attended(table)}
        for each in sorted(held, key=lambda each: each.rank):
            if each.decision == Decision.CONFIRMED and each.summary.chain_id in tables:
                clicked[each.id] = tables[each.summary.chain_id]
        if clicked:
            latest = [each for each in reversed((*clicked, *choices)) if each in clicked]
            last = clicked[latest[0]]
            opened = next((clicked[each] for each in latest if self._has_attended(each)), last)
            return opened if self._has_overtaken(opened, last) else last
        chosen = None
        for each in in_order:
            if chosen is None or self._outranks(each, chosen):
                chosen = each
        return chosen

    def _best_own(self, chosen: HeldResult, best: Sequence[HeldResult]) -> HeldResult:
        """Return a branch that the player has left for `chosen`, if that has the better claim.

        The others at `chosen` are asked to count it. Nobody is asked about a result of their own.
        """
        if not self._has_attended(chosen.summary.chain_id):
            return chosen
        for each in sorted(best, key=lambda each: each.rank):
            is_left = each is not chosen and each.source == Source.OWN
            may_count = chosen.summary.status == Status.ENDED or _was_left_briefly(each, chosen)
            if is_left and may_count and self._has_overtaken(each, chosen):
                chosen = each
        return chosen

    def _has_overtaken(self, opened: HeldResult, confirmed: HeldResult) -> bool:
        """Return True if those at `confirmed` are asked to count `opened`, so that all agree."""
        if confirmed.summary.status == Status.ENDED:
            is_running = opened.summary.status != Status.ENDED
            if is_running or self._disputes(confirmed, opened):
                return False
        return not _has_half_moved(confirmed, opened) and self._outranks(opened, confirmed)

    def _outranks(self, one: HeldResult, other: HeldResult) -> bool:
        if _includes(one, other):
            return _takes_over(one, other)
        return not _includes(other, one) and self._weight(one, other) > self._weight(other, one)

    def _weight(self, held: HeldResult, rival: HeldResult) -> tuple[bool, int, bool, int, bytes]:
        is_finished = held.result.match == Match.FINISHED  # Such a match never reopens.
        has_ended = held.summary.status == Status.ENDED
        return is_finished, len(self._backers(held, rival)), has_ended, held.summary.height, held.id

    def _fork(self, held: HeldResult, rival: HeldResult) -> HeldResult | None:
        """Return the last known table that both branches have in common."""
        common = {table for table in _lineage(rival) if table in self._tables}
        return next((self._tables[t] for t in reversed(_lineage(held)) if t in common), None)

    def _backers(self, held: HeldResult, rival: HeldResult) -> set[bytes]:
        """Return the validators that went the way of `held` when it parted from `rival`."""
        if is_unplayed(held):
            return set()
        if (fork := self._fork(held, rival)) is None:
            return set(held.summary.founders)
        voters, lineage = set(fork.summary.validators), _lineage(held)
        has_ended = held.summary.status == Status.ENDED
        if fork.summary.chain_id == held.summary.chain_id:  # A quorum has stayed.
            return voters if has_ended else voters.difference(rival.summary.founders)
        if not has_ended:  # As in `Meeting.lead`, which may have led its last players elsewhere.
            is_abandoned = _has_come_over(held, rival)
            return set() if is_abandoned else voters.intersection(held.summary.founders)
        first = held
        for table in reversed(lineage[lineage.index(fork.summary.chain_id) + 1 : -1]):
            earlier = self._tables.get(table)
            if earlier and not is_unplayed(earlier) and _takes_over(first, earlier):
                first = earlier
        return voters.intersection(first.summary.founders)

    def _disputes(self, rival: HeldResult, chosen: HeldResult) -> bool:
        if (
            {chosen.result.match, rival.result.match} != {Match.FINISHED}
            or chosen.summary.chain_id in _lineage(rival)
            or _nets(chosen) == _nets(rival)
            or (fork := self._fork(rival, chosen)) is None
        ):
            return False
        # Whoever has come over to the chosen branch no longer speaks for the other.
        finishers = chosen.summary.validators
        came_over = {*finishers, *chosen.summary.founders} - _needed_signers(rival)
        backers = self._backers(rival, chosen) - came_over
        return 2 * len(backers) >= len(fork.summary.validators) and len(backers) >= len(finishers)

    def _state_of(self, held: HeldResult) -> ResultState | None:
        chosen, is_own = self.chosen, held.source == Source.OWN
        is_elsewhere = self.is_elsewhere(held)
        if chosen and is_elsewhere and (is_own or (held.is_verified and _includes(chosen, held))):
            return None
        if is_own:
            return "played"
        if held.decision == Decision.REJECTED:
            return "rejected"
        if held.decision == Decision.CONFIRMED:
            return "replaced" if is_elsewhere else "confirmed"
        if held.id in self._counted_ids:
            return "verified"
        is_weaker = chosen and is_elsewhere and not self._challenges(held, chosen)
        return "replaced" if is_weaker or held.id in self._continued else "waiting"

    def _challenges(self, held: HeldResult, chosen: HeldResult) -> bool:
        """Return True if another table has a claim to count, about which to ask the player."""
        if _includes(held, chosen) or _has_half_moved(held, chosen):
            return chosen.result.match != Match.FINISHED
        was_left = self._has_attended(held.summary.chain_id) and held.summary.status != Status.ENDED
        if held.summary.chain_id in _lineage(chosen):  # Others may have stayed there.
            was_left = _has_half_moved(chosen, held)
        return not was_left and (self._outranks(held, chosen) or self._disputes(held, chosen))


class Tally:
    """Which of a group's results count for one player.

    Attributes:
        order: The order of the games.
        accepted: The result that the node accepts for each table, in that order.
        games: The games, by id.
        counted: Those of `accepted` that the standings add up.
        void: The ids of the matches that give no win: the unfinished and the disputed ones.
    """

    def __init__(self, results: Sequence[HeldResult], me: bytes, choices: Sequence[bytes]) -> None:
        """Judge `results` for the identity key `me`. `choices` is `Labels.choices`."""
        tables = accepted(results, me)
        best = _by_game(tables)
        own = {held.summary.chain_id: held for held in results if held.source == Source.OWN}
        latest = next((own[each].summary.game for each in reversed(choices) if each in own), None)
        self.games = {
            game: Game(held, best[game], choices, is_past=latest not in {game, None})
            for game, held in _by_game(results).items()
        }
        counted = [held for game in self.games.values() for held in game.counted]
        self.order = GameOrder(results, counted)
        self.accepted = sorted(tables, key=self.order.key)
        self.counted = sorted(counted, key=self.order.key)
        self.void = {
            held.summary.game
            for held in self.counted
            if held.result.match == Match.UNFINISHED
            or self.games[held.summary.game].is_disputed(held)
        }

    def state_of(self, held: HeldResult) -> ResultState | None:
        """Return a result's entry in `Game.states`, if it has one."""
        return self.games[held.summary.game].states.get(held.id)


def _by_game(results: Sequence[HeldResult]) -> defaultdict[bytes, list[HeldResult]]:
    games = defaultdict[bytes, list[HeldResult]](list)
    for held in results:
        games[held.summary.game].append(held)
    return games


def _has_whole_game(held: HeldResult) -> bool:
    return held.summary.rules_version >= WHOLE_GAME_VERSION


def is_unplayed(held: HeldResult) -> bool:
    """Return True for the start of a table that continues a game. A move counts as one block.

    Such a result proves only signatures, which may be void (PROTOCOL 15.6).
    """
    return any(held.summary.height == height + 1 for _, height in held.result.origins[-1:])


def _nets(held: HeldResult) -> dict[bytes, int]:
    return {player.identity: player.net for player in held.summary.players if player.net}


def _needed_signers(held: HeldResult) -> set[bytes]:
    """Return the founders of a table without whose votes it cannot have reached `held`."""
    voters = held.summary.validators
    return set() if faults_tolerated(len(voters)) else {*voters} & {*held.summary.founders}


def _has_come_over(held: HeldResult, rival: HeldResult) -> bool:
    """Return True if all validators of `held` have since joined the table of `rival`.

    Only this node's own result shows that, because a peer can invent members. A founder of `rival`
    was there from the start, and may have left for `held`.
    """
    joined = {*rival.summary.validators}.difference(rival.summary.founders)
    is_later = rival.summary.time_ms > held.summary.time_ms
    return rival.source == Source.OWN and is_later and joined.issuperset(held.summary.validators)


def _is_open_origin(earlier: HeldResult, later: HeldResult) -> bool:
    """Return True if `later` continues the table of `earlier`, which has not ended."""
    is_origin = earlier.summary.chain_id in _lineage(later)[:-1]
    return is_origin and earlier.summary.status != Status.ENDED


def _moved_validators(later: HeldResult, earlier: HeldResult) -> set[bytes]:
    """Return the validators of `earlier` that have got a vote at `later` after its start."""
    joined = {*later.summary.validators}.difference(later.summary.founders)
    return joined.intersection(earlier.summary.validators)


def _has_half_moved(later: HeldResult, earlier: HeldResult) -> bool:
    """Return True if at least half of the validators of `earlier` now vote at `later`.

    One of them must have joined `later` after its start. A peer can invent validators, so this
    never makes a peer's result count without a click.
    """
    voters = set(earlier.summary.validators)
    has_half = 2 * len(voters.intersection(later.summary.validators)) >= len(voters)
    return has_half and _is_open_origin(earlier, later) and bool(_moved_validators(later, earlier))


def _was_left_briefly(earlier: HeldResult, later: HeldResult) -> bool:
    """Return True if `later` continues the open `earlier`, and has gained none of its voters."""
    return _is_open_origin(earlier, later) and not _moved_validators(later, earlier)


def _lineage(held: HeldResult) -> list[bytes]:
    """Return the ids of the game's first table, of the origins of `held`, and of its own table."""
    origins = (table for table, _ in held.result.origins)
    return [*dict.fromkeys((held.summary.game, *origins, held.summary.chain_id))]


def _includes(later: HeldResult, earlier: HeldResult) -> bool:
    """Return True if `later` claims to continue from the block of `earlier`, or from after it."""
    return dict(later.result.origins).get(earlier.summary.chain_id, -1) >= earlier.summary.height


def _takes_over(later: HeldResult, earlier: HeldResult) -> bool:
    """Return True if validators of `earlier` have continued its game at the table of `later`.

    Reopening a table that has ended takes half of them. A finished match never reopens.
    """
    if not _includes(later, earlier) or earlier.result.match == Match.FINISHED:
        return False
    voters = earlier.summary.validators
    signers = len(set(later.summary.founders).intersection(voters))
    return 2 * signers >= len(voters) if earlier.summary.status == Status.ENDED else signers > 0
