"""Each bet has exactly one provable end, whichever parts of the chain a forger presents.

The expected ends are computed from operations and roll results alone, without using `Bet.id`.
"""

import random
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from copy import copy
from dataclasses import dataclass, field
from itertools import pairwise
from typing import NamedTuple

import pytest

from consensus.crypto.signing import parse_envelope, verify
from consensus.encoding import decode_as
from node.errors import OperatorError
from node.game.craps.bets import CrapsBet
from node.game.operations import PlaceBet, PlaceBets, Reduce, TakeDown, bets_of
from node.game.receipts import RollResult
from node.game.rules import BetKey
from node.game.session import Phase
from node.proofs.bet_outcome import BetId, BetTracker, ProvedRoll, ProvedSession, is_decided
from node.proofs.replay import RefutedError, ReplayedBlock
from node.proofs.verifier import check_bundle
from node.replica.mempool import ActionBody, AnyOperation
from tests.node.signed_table import SignedTable

pytestmark = pytest.mark.simulation

ROLLS = 12


class BetEnd(NamedTuple):
    """How a bet ended: the block height, the net chips won, and whether it was taken down."""

    height: int
    chips: int
    is_taken_down: bool


@dataclass
class BetChips:
    """The chips on one bet of one player, and the operations that put them there."""

    stake: int = 0
    bet_ids: list[BetId] = field(default_factory=list)


class BetHistory:
    """A played table with many bets that were pressed, reduced, taken down, moved and repeated."""

    def __init__(self) -> None:
        self.table = SignedTable(2, seed=4)
        rng = random.Random(7)
        for rolls in range(1, ROLLS):
            self.table.play(rolls, limit_ms=300_000)
            for player in range(2):
                self.table.submit(player, *self.random_operations(rng))
        self.table.settle()
        self.blocks = self.table.replay_blocks()
        self.placed: dict[BetId, tuple[int, PlaceBet]] = {}
        self.ends: dict[BetId, BetEnd] = {}
        self.compute_expected_ends()
        self.games = [self.game(block) for block in self.blocks if block.state.game.sessions]
        self.rolls = [
            ProvedRoll(height=block.header.height, result=result, proved=self.closing_game(index))
            for index, block in enumerate(self.blocks)
            for result in block.state.result.rolls
        ]

    @staticmethod
    def random_operations(rng: random.Random) -> list[AnyOperation]:
        """Return a random list of bet operations, some of which touch the same bet twice."""
        six, eight = (0, CrapsBet.PLACE, 6), (0, CrapsBet.PLACE, 8)
        candidates: list[AnyOperation] = [
            PlaceBet(*six, 12),
            PlaceBet(*eight, 6),
            PlaceBet(0, CrapsBet.COME, 0, 10),
            Reduce(*six, 6),
            TakeDown(*six),
            TakeDown(*eight),
            PlaceBet(*six, 12),
            PlaceBets(0, ((CrapsBet.PLACE, 8, 6), (CrapsBet.FIELD, 0, 5))),
        ]
        return [operation for operation in candidates if rng.random() < 0.6]

    @staticmethod
    def game(block: ReplayedBlock) -> ProvedSession:
        return ProvedSession(
            height=block.header.height, slot=0, session=block.state.game.sessions[0]
        )

    def closing_game(self, index: int) -> ProvedSession:
        """Return the session after the closing block of the roll settled in `blocks[index]`."""
        return self.game(
            next(block for block in self.blocks[index - 1 :: -1] if block.state.result.closed)
        )

    def compute_expected_ends(self) -> None:
        """Compute each bet's expected end from the operations, receipts and roll results."""
        layout: dict[tuple[int, BetKey], BetChips] = defaultdict(BetChips)
        for block in self.blocks:
            height, result = block.header.height, block.state.result
            for roll in result.rolls:
                self.apply_roll(layout, roll, height)
            index = 0
            for envelope, (player, _, receipts) in zip(
                block.body.actions, result.actions, strict=True
            ):
                body = decode_as(parse_envelope(envelope).payload, ActionBody)
                for operation, receipt in zip(body.operations, receipts, strict=True):
                    bets = () if receipt.code else bets_of(operation)
                    for part, bet in enumerate(bets):
                        bet_id = BetId(height, index, part if len(bets) > 1 else None)
                        bet_chips = layout[player, BetKey(bet.kind, bet.number)]
                        bet_chips.stake += bet.amount
                        bet_chips.bet_ids.append(bet_id)
                        self.placed[bet_id] = (player, bet)
                    if not receipt.code and isinstance(operation, Reduce | TakeDown):
                        key = BetKey(operation.kind, operation.number)
                        bet_chips = layout[player, key]
                        bet_chips.stake -= getattr(operation, "amount", bet_chips.stake)
                        if not bet_chips.stake:
                            self.record_end(
                                layout.pop((player, key)), BetEnd(height, 0, is_taken_down=True)
                            )
                    index += 1

    def apply_roll(
        self, layout: dict[tuple[int, BetKey], BetChips], roll: RollResult, height: int
    ) -> None:
        for row in roll.bets:
            bet_chips = layout.pop((row.player, BetKey(row.kind, row.number)))
            if is_decided(row):
                self.record_end(
                    bet_chips, BetEnd(height, row.profit - row.lost, is_taken_down=False)
                )
                bet_chips = BetChips(row.left)
            if row.left:
                layout[row.player, BetKey(row.new_kind, row.new_number)] = bet_chips

    def record_end(self, bet_chips: BetChips, end: BetEnd) -> None:
        self.ends |= dict.fromkeys(bet_chips.bet_ids, end)


@pytest.fixture(scope="module")
def history() -> BetHistory:
    return BetHistory()


def end_of(tracker: BetTracker) -> BetEnd:
    chips = sum(row.profit - row.lost for row in tracker.rows)
    return BetEnd(tracker.height, chips, is_taken_down=not tracker.is_decided)


def provable_ends(history: BetHistory, bet_id: BetId) -> Iterator[BetEnd]:
    """Yield every end of a bet that some selection of the chain's rolls and layouts proves."""
    player, placed = history.placed[bet_id]
    roll_sequences: list[tuple[ProvedRoll, ...]] = [()]
    layouts = [(), *((item,) for item in history.games), *pairwise(history.games)]
    while roll_sequences:
        rolls_so_far = roll_sequences.pop()
        after_rolls = BetTracker(player, placed, bet_id)
        for roll in rolls_so_far:
            after_rolls.apply_roll(roll)
        for games in layouts:
            tracker = copy(after_rolls)
            with suppress(RefutedError):
                tracker.check_end(games)
                yield end_of(tracker)
        for roll in history.rolls:
            tracker = BetTracker(player, placed, bet_id)
            with suppress(RefutedError):
                for item in (*rolls_so_far, roll):
                    tracker.apply_roll(item)
                roll_sequences.append((*rolls_so_far, roll))


def test_bet_counts_as_taken_down_if_its_session_ends_in_the_same_block() -> None:
    tracker = BetTracker(0, PlaceBet(0, CrapsBet.FIELD, 0, 5), BetId(7, 0))
    tracker.check_end([ProvedSession(height=7, slot=0, session=None)])
    assert end_of(tracker) == BetEnd(7, 0, is_taken_down=True)


@pytest.mark.slow
def test_exactly_one_final_outcome_of_each_bet_is_provable(history: BetHistory, seed: int) -> None:
    for bet_id in list(history.placed)[seed % 7 :: 7]:
        expected = {history.ends[bet_id]} if bet_id in history.ends else set()
        assert set(provable_ends(history, bet_id)) == expected, (bet_id, history.placed[bet_id])


@pytest.mark.slow
def test_bet_proof_cannot_continue_past_a_roll_that_did_not_affect_the_bet(
    history: BetHistory,
) -> None:
    unaffected_rolls = 0
    for bet_id, (player, placed) in history.placed.items():
        tracker = BetTracker(player, placed, bet_id)
        for roll in history.rolls:
            if (
                roll.proved.height >= bet_id.height
                and tracker.row_of(roll.result, roll.proved) is None
            ):
                with suppress(RefutedError):
                    tracker.apply_roll(roll)
                    unaffected_rolls += 1
                    with pytest.raises(RefutedError, match="did not affect the bet"):
                        tracker.apply_roll(roll)
                    break
    assert unaffected_rolls


@pytest.mark.slow
def test_fixture_table_contains_every_kind_of_bet_outcome(history: BetHistory) -> None:
    """The table has pressed, moved and repeated bets, so the other tests cover these cases."""
    ends = history.ends
    assert any(end.is_taken_down and end.height == bet_id.height for bet_id, end in ends.items())
    assert any(end.is_taken_down and end.height > bet_id.height for bet_id, end in ends.items())
    assert any(not end.is_taken_down and end.chips > 0 for end in ends.values())
    assert len(set(ends.values())) < len(ends), (
        "some operations add to the same bet and share its end"
    )
    assert set(history.placed) > set(ends), "some bets are still on the layout"
    assert any(bet_id.part for bet_id in ends), (
        "some bets were placed by one operation together with others"
    )
    assert any(game.session and game.session.phase == Phase.CLOSED for game in history.games)


@pytest.mark.slow
def test_proof_bundle_reports_the_expected_outcome_of_each_kind_of_bet(history: BetHistory) -> None:
    """Each proof replays the chain up to its bet, so this takes the first bet of each kind."""
    firsts: dict[object, BetId] = {}
    for bet_id, (_, placed) in history.placed.items():
        end = history.ends.get(bet_id)
        kind = end and (placed.kind, end.is_taken_down, end.chips > 0, bet_id.part is None)
        firsts.setdefault(kind, bet_id)
    for bet_id in firsts.values():
        if bet_id not in history.ends:
            with pytest.raises(OperatorError, match="is still on the layout"):
                history.table.prove(bet_id)
            continue
        bet = check_bundle(history.table.prove(bet_id), verify).bet
        assert bet is not None
        assert bet.id == bet_id
        assert BetEnd(bet.end_height, bet.net_chips, bet.is_taken_down) == history.ends[bet_id]
