"""A played table with sample proofs, and helpers for forging and checking proof bundles."""

from collections.abc import Sequence
from contextlib import suppress
from typing import Any, TypeAlias

import msgspec
import pytest

from consensus.crypto.signing import verify
from consensus.encoding import decode_as, encode
from consensus.protocol.messages import Body, FrameType, body_leaves, frame
from netsim.checkers.invariants import InvariantViolationError
from node.errors import OperatorError
from node.game.craps.bets import CrapsBet
from node.game.operations import CreateSession, Leave, PlaceBet, Ready, Roll, Sit
from node.game.receipts import BetResult, ReceiptCode, RollResult
from node.game.registry import CRAPS
from node.game.rules import BetKey
from node.proofs.prover import PlacedBet
from node.proofs.receipt import OperationPart
from node.proofs.replay import RefutedError, ReplayedBlock
from node.proofs.verifier import MAGIC, Bundle, ProvedBet, RollPart, check_bundle
from node.replica.effects import PeerId
from node.replica.epoch_change import Leaf, leaf_of
from node.replica.membership import EPOCH_MS_MIN, SetVote
from node.replica.mempool import AnyOperation, sign_action
from node.storage.store import FINALS_PER_PRUNING
from tests.harness.craps_cluster import CrapsCluster
from tests.node.signed_table import SignedTable

FIELD = BetKey(CrapsBet.FIELD, 0)


SentFrame: TypeAlias = tuple[int, int, bytes]
"""A frame in transit: (sender, recipient, frame bytes)."""


def find_bet_result(result: RollResult, player: int, key: BetKey) -> BetResult | None:
    """Return the result of one bet in a roll, or None if the roll did not affect the bet."""
    return next((r for r in result.bets if (r.player, r.kind, r.number) == (player, *key)), None)


def hold_reveals(cluster: CrapsCluster) -> Sequence[SentFrame]:
    """Withhold all reveals from now on, and return the live list in which they collect."""
    reveals: list[SentFrame] = []

    def withhold_reveal(sender: int, recipient: int, data: bytes) -> bool:
        is_reveal = data[0] == FrameType.REVEAL
        if is_reveal:
            reveals.append((sender, recipient, data))
        return is_reveal

    cluster.network.should_drop = withhold_reveal
    return reveals


def leader_of(cluster: CrapsCluster) -> int:
    """Return the member slot of the current leader."""
    replica = cluster.replicas[0]
    validator_slots = replica.final.membership.validator_slots
    return validator_slots[replica.validators.leader(replica.coordinator.view)]


def release_to_leader(cluster: CrapsCluster, held: Sequence[SentFrame]) -> None:
    """Deliver the leader's withheld frames in one batch, then run until the table is idle."""
    leader, network = leader_of(cluster), cluster.network
    network.should_drop = None
    batch = [(PeerId(sender), data) for sender, recipient, data in held if recipient == leader]
    network.perform(leader, cluster.replicas[leader].receive(batch, network.clock(leader)))
    cluster.settle()


class ProofSamples:
    """A played table, the proof of one field bet, and the decoded parts of that proof."""

    def __init__(self) -> None:
        self.cluster = SignedTable()
        self.cluster.play(3, limit_ms=300_000)
        self.cluster.submit_and_wait(2, SetVote(0))
        self.cluster.network.run(self.cluster.network.now_ms + EPOCH_MS_MIN + 5_000)
        self.late_player, self.late_height = self.bet_in_settling_block()
        while len(self.cluster.rolls) < 10 or not self.has_decided_come():
            self.cluster.submit_and_wait(1, PlaceBet(0, CrapsBet.COME, 0, 10))
            self.play_roll()
        self.numbers = range(5, len(self.cluster.rolls) - 1)
        self.play_second_session()
        self.cluster.settle()
        # Tests store a forged newest header, which the store would decode if it pruned there.
        while self.cluster.replicas[0].final.height % FINALS_PER_PRUNING == 0:
            self.cluster.submit_and_wait(1, PlaceBet(0, CrapsBet.FIELD, 0, 5))
            self.cluster.settle()
        self.table = self.cluster.signed_table
        self.replayed_blocks = self.cluster.replay_blocks()
        # Pick a player who made a new field bet on each of two consecutive rolls in the last epoch.
        self.placed = self.cluster.bets
        self.number, self.player = next(
            (number, player)
            for number in self.numbers
            for player in range(4)
            if all(find_bet_result(self.result(n), player, FIELD) for n in (number, number + 1))
        )
        self.data = self.prove_decided_bet(self.number, FIELD)
        self.bundle = decode_as(self.data[len(MAGIC) :], Bundle)
        self.roll, self.bet = self.bundle.rolls[0], self.bundle.bet[0]
        self.moved = self.moved_bet()
        placed = next(b for b in self.placed if (b.player, b.key) == (self.name_of(0), FIELD))
        self.first_bet = decode_as(self.prove(placed)[len(MAGIC) :], Bundle).bet[0]
        self.first_operation = self.cluster.operation_part(1, 0)
        self.proofs = (self.data, self.prove_decided_bet(self.number + 1, FIELD))
        self.bets = self.bets_in_proved_blocks()

    def play_roll(self) -> None:
        """Play until the next roll of the first session is settled.

        A scripted shooter who has any bet only asks to roll, which needs a line bet. Without one,
        the others would fill hundreds of blocks with bets until the betting timer ends.
        """
        for player in range(4):
            self.cluster.submit(player, PlaceBet(0, CrapsBet.PASS, 0, 10))
        self.cluster.play(len(self.cluster.rolls) + 1, self.cluster.params.betting_max_ms // 2)

    def bet_in_settling_block(self) -> tuple[int, int]:
        """Produce a block that settles a roll and then adds chips to a field bet.

        The action is signed and delivered by hand, because a node validates its player's bets
        against the newest state and sends none while a roll is pending.

        Returns:
            The player who made the bet, and the height of the block.
        """
        cluster = self.cluster
        # so that at least one bettor is not the leader
        while sum(map(self.has_field_bet, range(4))) < 2:
            for player in range(4):
                cluster.submit(player, PlaceBet(0, CrapsBet.FIELD, 0, 5))
            cluster.network.run(cluster.network.now_ms + 100)
        reveals = hold_reveals(cluster)
        with pytest.raises(InvariantViolationError):
            self.play_roll()
        leader = leader_of(cluster)
        player = next(i for i in range(4) if i != leader and self.has_field_bet(i))
        action = sign_action(
            cluster._keys[player][1],
            cluster.chain_id,
            player,
            cluster.replicas[0].final.game.accounts[player].seq + 1,
            [PlaceBet(0, CrapsBet.FIELD, 0, 5)],
        )
        release_to_leader(
            cluster, (*reveals, (player, leader, frame(FrameType.ACTION, action.envelope)))
        )
        settled = [result for result in cluster.results if result.rolls][-1]
        assert [sender for sender, _, _ in settled.actions] == [player]
        return player, settled.height

    def has_field_bet(self, player: int) -> bool:
        session = self.cluster.replicas[0].final.game.sessions[0]
        assert session is not None
        seat = session.seats[session.seat_of[player]] if player in session.seat_of else None
        return seat is not None and FIELD in seat.bets

    def play_second_session(self) -> None:
        """Roll once in a second session while the first has an open bet, then roll in the first."""
        moves: list[tuple[int, AnyOperation]] = [
            (0, PlaceBet(0, CrapsBet.FIELD, 0, 5)),
            (0, CreateSession(CRAPS)),
            (0, Sit(1)),
            (1, Sit(1)),
            (1, Leave(1)),
            (0, PlaceBet(1, CrapsBet.PASS, 0, 10)),
            (0, PlaceBet(1, CrapsBet.FIELD, 0, 5)),
            (0, Ready(1)),
            (0, Roll(1)),
        ]
        for player, operation in moves:
            receipt = self.cluster.submit_and_wait(player, operation)
            assert receipt.code == ReceiptCode.DONE, (operation, receipt)
        self.cluster.settle()
        assert self.cluster.rolls[-1].session == 1
        self.play_roll()

    def bets_in_proved_blocks(self) -> list[ProvedBet | None]:
        """Return the verified bets of both proofs and the player's other bets in those blocks."""
        bets: list[ProvedBet | None] = []
        heights = [
            proved.id.height for proof in self.proofs if (proved := check_bundle(proof, verify).bet)
        ]
        for placed in self.placed:
            if placed.id.height in heights and placed.player == self.name_of(self.player):
                with suppress(OperatorError):  # the bet is still undecided
                    bets.append(check_bundle(self.prove(placed), verify).bet)
        return bets

    def prove(self, placed: PlacedBet) -> bytes:
        return self.cluster.prove(placed.id)

    def moved_bet(self) -> Bundle:
        """Return the proof of a come bet that one roll moved and a later roll decided."""
        for placed in self.placed:
            if placed.key == (CrapsBet.COME, 0):
                try:
                    bundle = decode_as(self.prove(placed)[len(MAGIC) :], Bundle)
                except OperatorError:
                    continue  # the bet is still undecided
                if len(bundle.rolls) == 2:
                    return bundle
        raise AssertionError("no come bet was moved to a number and then decided")

    def name_of(self, player: int) -> str:
        return self.cluster._members[player].nickname

    def has_decided_come(self) -> bool:
        """Return True if a come bet was decided after it had moved to a number."""
        rows = (row for result in self.cluster.rolls for row in result.bets)
        return any(row.kind == CrapsBet.COME and row.number and not row.left for row in rows)

    def result(self, number: int) -> RollResult:
        return self.cluster.rolls[number - 1]

    def height_of(self, number: int) -> int:
        """Return the height of the block that settled roll `number`."""
        return next(r.height for r in self.cluster.results if self.result(number) in r.rolls)

    def roll_part(self, number: int) -> RollPart:
        data = self.cluster.prove_roll(number)
        return decode_as(data[len(MAGIC) :], Bundle).rolls[0]

    def prove_decided_bet(self, number: int, key: BetKey) -> bytes:
        """Return the proof of the selected player's bet `key` that roll `number` decided."""
        # Each proof replays the chain, so skip the bets that were placed before the previous roll.
        since = self.height_of(number - 1)
        name = self.name_of(self.player)
        for placed in self.placed:
            if (placed.player, placed.key) != (name, key) or placed.id.height < since:
                continue
            data = self.prove(placed)
            proved = check_bundle(data, verify)
            if proved.rolls[-1].result.number == number:
                return data
        raise AssertionError(f"roll {number} decided no such bet")

    def bet_part(self, number: int) -> OperationPart:
        return decode_as(self.prove_decided_bet(number, FIELD)[len(MAGIC) :], Bundle).bet[0]

    def leaf(self, height: int, index: int) -> Leaf:
        """Return leaf `index` of the body of the final block at `height`."""
        final = self.cluster.chain.final(height)
        assert final is not None
        return leaf_of(body_leaves(decode_as(final.body, Body)), index)

    @property
    def settle_height(self) -> int:
        return self.height_of(self.number)

    @property
    def bet_block(self) -> ReplayedBlock:
        return next(s for s in self.replayed_blocks if s.final.header == self.bet.block.header)


def with_fields(record: Any, **changes: Any) -> Any:
    """Return a copy of a msgspec struct with some fields replaced."""
    return msgspec.structs.replace(record, **changes)


def assert_refuted(bundle: Bundle, match: str) -> None:
    """Assert that verification rejects the bundle with a message that matches `match`."""
    with pytest.raises(RefutedError, match=match):
        check_bundle(MAGIC + encode(bundle), verify)
