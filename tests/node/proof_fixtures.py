"""A table that played and can be shown to strangers: a bet on it proved, and that proof's parts."""

from collections.abc import Sequence
from contextlib import suppress
from typing import Any, TypeAlias

import msgspec
import pytest

from consensus.crypto.signing import verify
from consensus.encoding import decode_as, encode
from consensus.protocol.messages import Body, FrameType, body_leaves, frame
from netsim.checkers.invariants import InvariantViolationError
from netsim.cluster.craps_cluster import CrapsCluster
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
from tests.node.signed_table import DescribedTable

FIELD = BetKey(CrapsBet.FIELD, 0)


Sent: TypeAlias = tuple[int, int, bytes]
"""Who sent a frame, to whom, and the frame."""


def row_of(result: RollResult, player: int, key: BetKey) -> BetResult | None:
    """Return what a roll did to one bet, None if nothing."""
    return next((r for r in result.bets if (r.player, r.kind, r.number) == (player, *key)), None)


def hold_reveals(played: CrapsCluster) -> Sequence[Sent]:
    """Let no reveal arrive from now on; return those that did not, as they come to be more."""
    reveals: list[Sent] = []

    def holds(sender: int, to: int, data: bytes) -> bool:
        is_reveal = data[0] == FrameType.REVEAL
        if is_reveal:
            reveals.append((sender, to, data))
        return is_reveal

    played.network.drops = holds
    return reveals


def leader_of(played: CrapsCluster) -> int:
    """Return whose turn it is to propose."""
    replica = played.replicas[0]
    voters = replica.final.membership.voters
    return voters[replica.validators.leader(replica.engine.view)]


def release(played: CrapsCluster, held: Sequence[Sent]) -> None:
    """Let all that was held for the leader reach it in one step, and the table come to rest."""
    leader, network = leader_of(played), played.network
    network.drops = None
    batch = [(PeerId(sender), data) for sender, to, data in held if to == leader]
    network.perform(leader, played.replicas[leader].receive(batch, network.clock(leader)))
    played.settle()


class Shown:
    """A table that played, one bet on the field of it proved, and that proof's parts."""

    def __init__(self) -> None:
        self.played = DescribedTable()
        self.played.play(3, limit_ms=300_000)
        self.played.ask(2, SetVote(0))
        self.played.network.run(self.played.network.now_ms + EPOCH_MS_MIN + 5_000)
        self.late_player, self.late_height = self.bet_where_a_roll_is_settled()
        while len(self.played.rolls) < 10 or not self.has_decided_come():
            self.played.ask(1, PlaceBet(0, CrapsBet.COME, 0, 10))
            self.played.play(len(self.played.rolls) + 1, limit_ms=300_000)
        self.numbers = range(5, len(self.played.rolls) - 1)
        self.play_another_game()
        self.played.settle()
        self.table = self.played.agreed
        self.steps = self.played.steps()
        # One that lay on the layout of two rolls in a row, each time anew, in the last epoch.
        self.placed = self.played.bets
        self.number, self.player = next(
            (number, player)
            for number in self.numbers
            for player in range(4)
            if all(row_of(self.result(n), player, FIELD) for n in (number, number + 1))
        )
        self.data = self.bet_on(self.number, FIELD)
        self.bundle = decode_as(self.data[len(MAGIC) :], Bundle)
        self.roll, self.bet = self.bundle.rolls[0], self.bundle.bet[0]
        self.moved = self.moved_bet()
        placed = next(b for b in self.placed if (b.player, b.key) == (self.name_of(0), FIELD))
        self.first_bet = decode_as(self.prove(placed)[len(MAGIC) :], Bundle).bet[0]
        _, self.first_operation, _ = self.played.find_receipt(1, 0)
        self.proofs = (self.data, self.bet_on(self.number + 1, FIELD))
        self.bets = self.bets_beside()

    def bet_where_a_roll_is_settled(self) -> tuple[int, int]:
        """Let a block settle a roll and take more on a bet behind it; return whose and its height.

        A node tries its player's bets on the newest state and sends none while the dice are out.
        """
        played = self.played
        while sum(map(self.has_field_bet, range(4))) < 2:  # one of them does not lead
            for player in range(4):
                played.submit(player, PlaceBet(0, CrapsBet.FIELD, 0, 5))
            played.network.run(played.network.now_ms + 100)
        reveals = hold_reveals(played)
        with pytest.raises(InvariantViolationError):
            played.play(len(played.rolls) + 1, limit_ms=30_000)
        leader = leader_of(played)
        player = next(i for i in range(4) if i != leader and self.has_field_bet(i))
        action = sign_action(
            played._keys[player][1],
            played.chain_id,
            player,
            played.replicas[0].final.game.accounts[player].seq + 1,
            [PlaceBet(0, CrapsBet.FIELD, 0, 5)],
        )
        release(played, (*reveals, (player, leader, frame(FrameType.ACTION, action.envelope))))
        settled = [result for result in played.results if result.rolls][-1]
        assert [who for who, _, _ in settled.actions] == [player]
        return player, settled.height

    def has_field_bet(self, player: int) -> bool:
        session = self.played.replicas[0].final.game.sessions[0]
        assert session is not None
        seat = session.seats[session.seat_of[player]] if player in session.seat_of else None
        return seat is not None and FIELD in seat.bets

    def play_another_game(self) -> None:
        """Throw the dice once in a second game while a bet lies in the first, and then there."""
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
            receipt = self.played.ask(player, operation)
            assert receipt.code == ReceiptCode.DONE, (operation, receipt)
        self.played.settle()
        assert self.played.rolls[-1].session == 1
        self.played.play(len(self.played.rolls) + 1, limit_ms=300_000)

    def bets_beside(self) -> list[ProvedBet | None]:
        """Return what is true of the bets of both proofs, and of others in the same actions."""
        bets: list[ProvedBet | None] = []
        heights = [
            proved.name.height for one in self.proofs if (proved := check_bundle(one, verify).bet)
        ]
        for placed in self.placed:
            if placed.name.height in heights and placed.player == self.name_of(self.player):
                with suppress(OperatorError):  # not decided yet
                    bets.append(check_bundle(self.prove(placed), verify).bet)
        return bets

    def prove(self, placed: PlacedBet) -> bytes:
        return self.played.prove(placed.name)

    def moved_bet(self) -> Bundle:
        """Return the proof of a come bet that one roll moved and a later one decided."""
        for placed in self.placed:
            if placed.key == (CrapsBet.COME, 0):
                try:
                    bundle = decode_as(self.prove(placed)[len(MAGIC) :], Bundle)
                except OperatorError:
                    continue  # not decided yet
                if len(bundle.rolls) == 2:
                    return bundle
        raise AssertionError("no come bet moved and was decided")

    def name_of(self, player: int) -> str:
        return self.played._members[player].nickname

    def has_decided_come(self) -> bool:
        """Say whether a come bet was decided where a roll had moved it."""
        rows = (row for result in self.played.rolls for row in result.bets)
        return any(row.kind == CrapsBet.COME and row.number and not row.left for row in rows)

    def result(self, number: int) -> RollResult:
        return self.played.rolls[number - 1]

    def roll_part(self, number: int) -> RollPart:
        data = self.played.prove_roll(number)
        return decode_as(data[len(MAGIC) :], Bundle).rolls[0]

    def bet_on(self, number: int, key: BetKey) -> bytes:
        """Return the proof of the player's bet that this roll decided."""
        name = self.name_of(self.player)
        for placed in self.placed:
            if (placed.player, placed.key) != (name, key):
                continue
            data = self.prove(placed)
            proved = check_bundle(data, verify)
            if proved.rolls[-1].result.number == number:
                return data
        raise AssertionError(f"no such bet on roll {number}")

    def bet_part(self, number: int) -> OperationPart:
        return decode_as(self.bet_on(number, FIELD)[len(MAGIC) :], Bundle).bet[0]

    def leaf(self, height: int, index: int) -> Leaf:
        """Return a leaf of a block's body."""
        final = self.played.chain.final(height)
        assert final is not None
        return leaf_of(body_leaves(decode_as(final.body, Body)), index)

    @property
    def settle_height(self) -> int:
        return next(
            s.header.height for s in self.steps if self.result(self.number) in s.state.result.rolls
        )

    @property
    def bet_step(self) -> ReplayedBlock:
        return next(s for s in self.steps if s.final.header == self.bet.block.header)


def but(record: Any, **changes: Any) -> Any:
    return msgspec.structs.replace(record, **changes)


def refuted(bundle: Bundle, match: str) -> None:
    with pytest.raises(RefutedError, match=match):
        check_bundle(MAGIC + encode(bundle), verify)
