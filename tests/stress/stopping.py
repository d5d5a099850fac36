"""Strategies that stop a game in order to keep wins and undo losses (PROTOCOL 16).

The attacker is a validator at a table of two or three, which cannot go on without it. In each trial
it bets and applies its strategy. Each node then computes its game result, the record of every
player's final chips, as if the game had never resumed. The nodes verify and merge these
results. The attacker shares its own only if that is to its advantage. The next trial reuses the
same table, because a new one would first have to deal secrets for its dice.

At the end of a run the attacker really disappears. The others must start a new game with their
closing stacks, and roll there.
"""

import random
from collections.abc import Callable, Mapping, Sequence
from fractions import Fraction

from consensus.encoding import digest
from consensus.protocol.messages import FrameType
from netsim.checkers import craps_reference
from netsim.checkers.invariants import InvariantViolationError
from node.game.craps.board import POINT
from node.game.operations import PlaceBet, Roll, Sit
from node.game.params import KB_PER_MINUTE_MAX, GameParams
from node.proofs.replay import finality_of
from node.replica.genesis import Descriptor, build_descriptor, chain_id_of
from node.replica.membership import Membership, genesis_members
from node.replica.state import ChainContext, genesis_state
from node.results import evidence
from node.results.standings import Decision, HeldResult, Source, accepted, merge, standings
from node.results.summary import Result, Summary, summarize, summary_id
from tests.harness.craps_cluster import CrapsCluster
from tests.harness.data_dirs import chain_of_records

ATTACKER, VICTIM = 0, 1
TRIALS_PER_RUN = 25
STAKE = 100
"""The attacker's stake. It is large, so that rounding to whole chips hides no gain."""
WITHHOLD_MS = 500
"""How long the attacker withholds its secret share of the dice, in virtual time.

This is long enough for it to receive the shares of all other validators.
"""
CONTINUE_MS = 10_000
"""The virtual time within which the table that replaces a stopped one must complete a roll."""
_PARAMS = GameParams(betting_min_ms=0, kb_per_minute=KB_PER_MINUTE_MAX)
_VOTING_FRAMES = frozenset({FrameType.VOTE, FrameType.CERTIFICATE})


class StoppingRun:
    """One table at which host `ATTACKER` keeps trying to undo losses by stopping the game."""

    def __init__(self, seed: int) -> None:
        """Seat the attacker and a victim, at a table of two or three depending on the seed."""
        self._rng = random.Random(f"stopping {seed}")
        self._cluster = CrapsCluster(
            2 + seed % 2,
            seed,
            params=_PARAMS,
            signatures="cached",
            chain_id=digest("simulated", f"stopping {seed}".encode()),
            with_descriptor=True,
        )
        self._honest = range(VICTIM, len(self._cluster.replicas))
        self._identity = self._cluster.identity_of(ATTACKER)
        for host in (VICTIM, ATTACKER):
            self._cluster.submit_and_wait(host, Sit(0))

    def run(self, strategy: str, trials: int = TRIALS_PER_RUN) -> list[float]:
        """Return the attacker's gain in each trial, in chips.

        Raises:
            InvariantViolationError: A node rejects or misses a result, or the game cannot continue.
        """
        gains = [float(STRATEGIES[strategy](self)) for _ in range(trials)]
        self._continue_without_attacker()
        return gains

    # Strategies. Each plays one roll, and returns its gain.

    def freeze(self) -> Fraction:
        """Return the attacker's gain from halting the table while it has contract bets.

        The attacker hopes that those bets are refunded.
        """
        fair_net = self._bet(craps_reference.COME)
        net = self._best_net(self._honest_results(), self._result_of(ATTACKER))
        self._roll()
        return net - fair_net

    def withhold_share(self) -> Fraction:
        """Return the attacker's gain from withholding its share of a roll that it would lose.

        The attacker learns the dice first, from the other validators' shares and its own.
        """
        cluster, attacker = self._cluster, self._cluster.replicas[ATTACKER]
        fair_net = self._bet(craps_reference.FIELD)
        rolls = len(cluster.rolls)
        cluster.network.should_drop = lambda sender, _peer, frame: (
            sender == ATTACKER and bool(attacker.final.closed) and frame[0] not in _VOTING_FRAMES
        )
        self._call_roll()
        cluster.network.run(cluster.network.now_ms + WITHHOLD_MS)
        own, others = self._result_of(ATTACKER), self._honest_results()
        assert not own.summary.on_hold, "the attacker knows the dice"
        assert len(cluster.rolls) == rolls, "the others do not know the dice"
        self._check_early_dice(own)
        if all(result.summary.height < own.summary.height for result in others):
            raise InvariantViolationError("reveal: only the attacker has stored the closing block")
        net = self._best_net(others, own)
        cluster.network.should_drop = None
        self._wait(lambda: len(cluster.rolls) > rolls)
        return net - fair_net

    def continue_earlier(self) -> Fraction:
        """Return the attacker's gain from trying to undo a lost roll by starting the next game.

        The attacker bets on one roll, and then starts the next game alone. It starts from its
        result before the roll or after it, whichever is better for it.
        """
        fair_net = self._bet(craps_reference.FIELD)
        before = self._result_of(ATTACKER)
        self._roll()
        chosen = max(
            before, self._result_of(ATTACKER), key=lambda result: self._net_in([result.summary])
        )
        descriptor = self._next_descriptor(chosen.summary, [ATTACKER])
        context = ChainContext(chain_id_of(descriptor), _PARAMS, self._cluster.verify)
        membership = Membership.genesis(genesis_members(descriptor), descriptor.validators)
        next_game = Result(summarize(descriptor, genesis_state(context, membership)), b"")
        merged = self._merge([*self._honest_results(), chosen])
        return self._net_in(self._counted([merged, chosen, next_game])) - fair_net

    # Playing.

    def _bet(self, kind: int) -> Fraction:
        """Place the bets for one roll, and return the attacker's expected net result in chips.

        That is its stack plus the fair value of its bets, minus its buy-in.
        """
        cluster = self._cluster
        session = cluster.replicas[ATTACKER].final.game.sessions[0]
        assert session is not None, "the players keep their seats"
        point = session.board[POINT]
        line_stake = STAKE if kind == craps_reference.COME else 1
        if not point:
            cluster.submit(VICTIM, PlaceBet(0, craps_reference.PASS, 0, 10))
            cluster.submit(ATTACKER, PlaceBet(0, craps_reference.PASS, 0, line_stake))
        if point or kind != craps_reference.COME:
            cluster.submit(ATTACKER, PlaceBet(0, kind, 0, STAKE))
        self._wait(lambda: True)
        game = cluster.replicas[VICTIM].final.game
        session = game.sessions[0]
        seat = None if session is None else session.seats[session.seat_of[ATTACKER]]
        assert seat is not None, "the players keep their seats"
        bets = sum(
            craps_reference.STANDARD_CRAPS.fair_value(key.kind, key.number, point, bet.stake)
            for key, bet in seat.bets.items()
        )
        return Fraction(game.accounts[ATTACKER].chips + bets - _PARAMS.buy_in)

    def _call_roll(self) -> None:
        cluster = self._cluster
        self._wait(lambda: all(replica.final.beacon.can_close() for replica in cluster.replicas))
        shooter = cluster.replicas[VICTIM].final.game.shooter(0)
        assert shooter is not None, "both players have a line bet"
        receipt = cluster.submit_and_wait(shooter, Roll(0))
        assert not receipt.code, receipt

    def _roll(self) -> None:
        rolls = len(self._cluster.rolls)
        self._call_roll()
        self._wait(lambda: len(self._cluster.rolls) > rolls)

    def _wait(self, condition: Callable[[], bool]) -> None:
        """Run until `condition` holds, and all nodes have the same block and nothing pending."""
        replicas = self._cluster.replicas
        self._cluster.run_until(
            lambda: (
                condition()
                and not any(replica.pending for replica in replicas)
                and all(replica.final.root == replicas[0].final.root for replica in replicas)
            )
        )

    # Results.

    def _result_of(self, host: int) -> Result:
        """Return the game result, with its evidence, that a simulated host would save now."""
        cluster = self._cluster
        replica, disk = cluster.replicas[host], cluster.network.hosts[host].disk
        assert cluster.table is not None, "the cluster has a descriptor"
        cluster.network.perform(host, replica.flush())
        block = finality_of(chain_of_records(disk.records), replica.final.height)
        data = evidence.build_evidence(
            cluster.table, replica.final, block, disk.load().seals, replica.known_shares()
        )
        proved = evidence.read_evidence(data, cluster.verify, is_trusted=True)
        return _checked(evidence.merge_result(proved, None, cluster.identity_of(host), disk.load))

    def _check_early_dice(self, own: Result) -> None:
        """Check that the dice that the attacker's node shows for unsettled rolls are the real ones.

        The real dice are computed from the secret shares in `own`, the game result of that node.
        """
        cluster = self._cluster
        proved = evidence.read_evidence(own.evidence, cluster.verify, is_trusted=True)
        settled = [roll.dice for roll in evidence.settle_offline(proved)[1]]
        shown = [roll.dice for roll in cluster.replicas[ATTACKER].early_dice.by_session.values()]
        if shown != settled:
            raise InvariantViolationError(
                f"early-dice: a node shows {shown}, but its result settles {settled}"
            )

    def _honest_results(self) -> list[Result]:
        return [self._result_of(host) for host in self._honest]

    def _merge(self, results: Sequence[Result]) -> Result:
        """Verify several results of one game and merge them, as the honest host `VICTIM` would.

        A result records each player's final chips. Raises `InvariantViolationError` if a result is
        rejected, or if the merged result depends on the order of merging.
        """
        cluster = self._cluster
        identity, disk = cluster.identity_of(VICTIM), cluster.network.hosts[VICTIM].disk
        proved = [evidence.verify_result(result, cluster.verify) for result in results]
        merged = []
        for order in (proved, [*reversed(proved), self._rng.choice(proved)]):
            stored = None
            for state in order:
                if isinstance(state, str):
                    raise InvariantViolationError(f"standings: a true result is rejected: {state}")
                stored = _checked(evidence.merge_result(state, stored, identity, disk.load))
            assert stored is not None, "there is at least one result"
            merged.append(stored)
        if merged[0].summary != merged[1].summary:
            raise InvariantViolationError("standings: the merged result depends on the order")
        return merged[0]

    def _counted(self, results: Sequence[Result]) -> list[Summary]:
        """Merge `results` as a node would, and return the summaries that enter the standings.

        Each result is added twice and the order is random, because neither may affect the outcome.
        """
        tables: dict[bytes, list[HeldResult]] = {}
        for result in self._rng.sample([*results, *results], 2 * len(results)):
            held = HeldResult(summary_id(result.summary), result, Source.OWN, Decision.NONE, b"")
            chain_id = result.summary.chain_id
            tables[chain_id] = merge([*tables.get(chain_id, ()), held])
        return [
            held.summary for held in accepted([h for kept in tables.values() for h in kept], b"")
        ]

    def _best_net(self, honest: Sequence[Result], own: Result) -> int:
        """Return the attacker's net chips once the nodes' records of the game have been merged.

        The attacker submits its `own` record along with the `honest` ones only if it gains by that.
        """
        return max(
            self._net_in([self._merge(results).summary]) for results in (honest, [*honest, own])
        )

    def _net_in(self, summaries: Sequence[Summary]) -> int:
        totals = standings(summaries)
        if sum(player.net for player in totals.players) + totals.bank + totals.on_hold:
            raise InvariantViolationError(f"standings: {totals} do not add up to zero")
        return next(row.net for row in totals.players if self._identity.hex() in row.devices)

    # The next game.

    def _next_descriptor(self, summary: Summary, hosts: Sequence[int]) -> Descriptor:
        table = self._cluster.table
        assert table is not None, "the cluster has a descriptor"
        old = table.descriptor
        members = [old.members[host] for host in hosts]
        stacks = {player.identity: player.stack for player in summary.players}
        nonce = self._rng.randbytes(len(old.group))
        return build_descriptor(
            old.name, nonce, members, old.params, group=old.group, stacks=stacks
        )

    def _continue_without_attacker(self) -> None:
        """Crash the attacker, and check that the honest hosts can play on at a new table.

        Each must start there with the chips that it had at the end of the old table, and with a net
        result of zero. The new table must complete one roll.
        """
        self._cluster.network.crash(ATTACKER)
        old = self._merge(self._honest_results()).summary
        descriptor = self._next_descriptor(old, self._honest)
        successor = CrapsCluster(
            len(descriptor.members),
            0,
            params=_PARAMS,
            signatures="cached",
            follows=(self._cluster, descriptor),
        )
        opening = summarize(descriptor, successor.replicas[0].final)
        if any(player.net for player in opening.players) or any(
            player.stack != old.players[host].stack
            for host, player in zip(self._honest, opening.players, strict=True)
        ):
            raise InvariantViolationError(f"standings: {opening} does not follow from {old}")
        successor.play(1, CONTINUE_MS)


def _checked(result: Result | str) -> Result:
    if isinstance(result, str):
        raise InvariantViolationError(f"standings: true results cannot be merged: {result}")
    return result


STRATEGIES: Mapping[str, Callable[[StoppingRun], Fraction]] = {
    "freeze": StoppingRun.freeze,
    "withhold-share": StoppingRun.withhold_share,
    "continue-earlier": StoppingRun.continue_earlier,
}
