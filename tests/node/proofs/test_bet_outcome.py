"""Each bet of a table has one end that can be proved, whatever a liar shows of its chain.

The truth is told here by the operations and results alone, without the names that bets have.
"""

import random
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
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
from node.proofs.bet_outcome import BetName, BetTrail, ProvedGame, ProvedRoll, is_decided
from node.proofs.replay import RefutedError, ReplayedBlock
from node.proofs.verifier import check_bundle
from node.replica.mempool import ActionBody, AnyOperation
from tests.node.signed_table import DescribedTable

ROLLS = 24


class BetEnd(NamedTuple):
    """How a bet ended: in which block, what it won, whether it came down."""

    height: int
    chips: int
    is_down: bool


@dataclass
class BetChips:
    """What lies in one place, and by which operations."""

    stake: int = 0
    names: list[BetName] = field(default_factory=list)


class Story:
    """A table at which much is pressed, reduced, taken down, bet anew, moved and paid again."""

    def __init__(self) -> None:
        self.played = DescribedTable(2, seed=4)
        rng = random.Random(7)
        for rolls in range(1, ROLLS):
            self.played.play(rolls, limit_ms=300_000)
            for player in range(2):
                self.played.submit(player, *self.whims(rng))
        self.played.settle()
        self.steps = self.played.steps()
        self.placed: dict[BetName, tuple[int, PlaceBet]] = {}
        self.ends: dict[BetName, BetEnd] = {}
        self.tell()
        self.games = [self.game(step) for step in self.steps if step.state.game.sessions]
        self.rolls = [
            ProvedRoll(height=step.header.height, result=result, game=self.closed(at))
            for at, step in enumerate(self.steps)
            for result in step.state.result.rolls
        ]

    @staticmethod
    def whims(rng: random.Random) -> list[AnyOperation]:
        """Return what a player does for no reason, some of it several times in one block."""
        six, eight = (0, CrapsBet.PLACE, 6), (0, CrapsBet.PLACE, 8)
        some: list[AnyOperation] = [
            PlaceBet(*six, 12),
            PlaceBet(*eight, 6),
            PlaceBet(0, CrapsBet.COME, 0, 10),
            Reduce(*six, 6),
            TakeDown(*six),
            TakeDown(*eight),
            PlaceBet(*six, 12),
            PlaceBets(0, ((CrapsBet.PLACE, 8, 6), (CrapsBet.FIELD, 0, 5))),
        ]
        return [one for one in some if rng.random() < 0.6]

    @staticmethod
    def game(step: ReplayedBlock) -> ProvedGame:
        return ProvedGame(height=step.header.height, slot=0, session=step.state.game.sessions[0])

    def closed(self, at: int) -> ProvedGame:
        """Return the game behind the block that closed the betting for the roll settled at `at`."""
        return self.game(
            next(step for step in self.steps[at - 1 :: -1] if step.state.result.closed)
        )

    def tell(self) -> None:
        """Follow every chip by the operations, their receipts, and the rows of results."""
        lying: dict[tuple[int, BetKey], BetChips] = defaultdict(BetChips)
        for step in self.steps:
            height, result = step.header.height, step.state.result
            for roll in result.rolls:
                self.tell_roll(lying, roll, height)
            index = 0
            for envelope, (player, _, receipts) in zip(
                step.body.actions, result.actions, strict=True
            ):
                body = decode_as(parse_envelope(envelope).payload, ActionBody)
                for operation, receipt in zip(body.operations, receipts, strict=True):
                    bets = () if receipt.code else bets_of(operation)
                    for part, bet in enumerate(bets):
                        name = BetName(height, index, part if len(bets) > 1 else None)
                        there = lying[player, BetKey(bet.kind, bet.number)]
                        there.stake += bet.amount
                        there.names.append(name)
                        self.placed[name] = (player, bet)
                    if not receipt.code and isinstance(operation, Reduce | TakeDown):
                        key = BetKey(operation.kind, operation.number)
                        there = lying[player, key]
                        there.stake -= getattr(operation, "amount", there.stake)
                        if not there.stake:
                            self.end(lying.pop((player, key)), BetEnd(height, 0, is_down=True))
                    index += 1

    def tell_roll(
        self, lying: dict[tuple[int, BetKey], BetChips], roll: RollResult, height: int
    ) -> None:
        for row in roll.bets:
            there = lying.pop((row.player, BetKey(row.kind, row.number)))
            if is_decided(row):
                self.end(there, BetEnd(height, row.profit - row.lost, is_down=False))
                there = BetChips(row.left)
            if row.left:
                lying[row.player, BetKey(row.new_kind, row.new_number)] = there

    def end(self, there: BetChips, how: BetEnd) -> None:
        self.ends |= dict.fromkeys(there.names, how)


@pytest.fixture(scope="module")
def story() -> Story:
    return Story()


def end_of(trail: BetTrail) -> BetEnd:
    chips = sum(row.profit - row.lost for row in trail.rows)
    return BetEnd(trail.height, chips, is_down=not trail.is_decided)


def shown_ends(story: Story, name: BetName) -> Iterator[BetEnd]:
    """Yield every end that anybody can show of a bet, with all rolls and layouts of the chain."""
    player, placed = story.placed[name]
    ways: list[tuple[ProvedRoll, ...]] = [()]
    layouts = [(), *((one,) for one in story.games), *pairwise(story.games)]
    while ways:
        way = ways.pop()
        for games in layouts:
            trail = BetTrail(player, placed, name)
            for roll in way:
                trail.follow(roll)
            with suppress(RefutedError):
                trail.end(games)
                yield end_of(trail)
        for roll in story.rolls:
            trail = BetTrail(player, placed, name)
            with suppress(RefutedError):
                for one in (*way, roll):
                    trail.follow(one)
                ways.append((*way, roll))


def test_exactly_one_end_of_each_bet_can_be_shown(story: Story) -> None:
    for name in story.placed:
        known = {story.ends[name]} if name in story.ends else set()
        assert set(shown_ends(story, name)) == known, (name, story.placed[name])


def test_a_roll_that_did_nothing_to_a_bet_is_shown_only_if_the_bet_came_down_behind_it(
    story: Story,
) -> None:
    spared = 0
    for name, (player, placed) in story.placed.items():
        trail = BetTrail(player, placed, name)
        for roll in story.rolls:
            if roll.game.height >= name.height and trail.row_of(roll.result) is None:
                with suppress(RefutedError):
                    trail.follow(roll)
                    spared += 1
                    with pytest.raises(RefutedError, match="did nothing to the bet"):
                        trail.follow(roll)
                    break
    assert spared


def test_the_table_had_every_kind_of_end(story: Story) -> None:
    """What the test above says is said of presses, of moves, and of what was bet again at once."""
    ends = story.ends
    assert any(end.is_down and end.height == name.height for name, end in ends.items())
    assert any(end.is_down and end.height > name.height for name, end in ends.items())
    assert any(not end.is_down and end.chips > 0 for end in ends.values())
    assert len(set(ends.values())) < len(ends), "some share the end of one bet"
    assert set(story.placed) > set(ends), "some still lie there"
    assert any(name.part for name in ends), "some were placed together with others"
    assert any(game.session and game.session.phase == Phase.CLOSED for game in story.games)


def test_the_end_of_every_bet_is_proved_to_strangers(story: Story) -> None:
    names = list(story.placed)
    for name in names[::11]:
        if name not in story.ends:
            with pytest.raises(OperatorError, match="still lies on the layout"):
                story.played.prove(name)
            continue
        bet = check_bundle(story.played.prove(name), verify).bet
        assert bet is not None
        assert bet.name == name
        assert BetEnd(bet.end, bet.chips, bet.is_down) == story.ends[name]
