"""The course of a game as one node saw it: bankrolls, dice totals and the longest hand.

The history is updated with each final block, so a report never executes a block again. Its size
does not depend on the length of the game: whenever the bankroll samples reach their limit, every
second one is dropped. It is not replicated, and no result depends on it.
"""

from collections import Counter
from collections.abc import Sequence

import msgspec

from node.game.receipts import BlockResult, RollResult
from node.game.registry import BUILT_IN, DEFAULT_GAME, presentation_of
from node.game.rules import GameRules
from node.game.shared_state import SharedState
from node.replica.membership import Member
from node.views.restored import earlier_slots

SAMPLES_MAX = 256
"""The most samples of the players' winnings that a history keeps for its chart.

That is about one sample for every two pixels.
"""
MARKS_MAX = 64
"""The most rebuys that a history records, and also the most gaps caused by skipped blocks.

Any further ones are not recorded.
"""


class Hand(msgspec.Struct, frozen=True, kw_only=True):
    """The consecutive rolls of one shooter, up to the roll that ends the hand.

    Attributes:
        shooter: The shooter's slot.
        start: The number of rolls in the history before the hand's first roll.
        end: The number of rolls in the history up to and including the hand's last roll. The range
            from `start` to `end` can include rolls of other sessions.
        rolls: The number of rolls in the hand.
        points: The number of points that the shooter made.
    """

    shooter: int
    start: int
    end: int = 0
    rolls: int = 0
    points: int = 0


class GameHistory(msgspec.Struct, kw_only=True):
    """What a node has recorded about the rolls of one game, in all of its sessions.

    Players are identified by slot, which is their index among the table's members.

    Attributes:
        owner: The identity key of the node's player, in hexadecimal.
        height: The last block that was added.
        rolls: The number of rolls that were added. A position in the history is a roll count.
        started_ms: The block time of the first of these rolls, or 0.
        dice: The number of dice in a roll, or 0 before the first roll.
        totals: How often each total was rolled.
        stride: The rolls between two samples, a power of two.
        samples: Entry i has each slot's net result in chips after `(i + 1) * stride` rolls, with
            bets at face value. Players who joined later are missing from it.
        nets: The net results after the last roll, by slot.
        best_rolls: The most chips that each slot has gained on one roll.
        rebuys: The slot and position of each rebuy, to the precision of `stride`.
        rebuy_counts: The number of rebuys of each slot at the last sample.
        gaps: The positions at which this node skipped blocks, such as by state sync.
        hands: For each session index, the session's unique id and the hand in progress there.
        longest: The first hand with the most rolls, finished or not.
        game: The name of the game.
        outcomes: For a game from a package, the weight of each outcome by its name. `totals` then
            counts the rolls by the index of their outcome.
    """

    owner: str = ""
    height: int = 0
    rolls: int = 0
    started_ms: int = 0
    dice: int = 0
    totals: dict[int, int] = {}
    stride: int = 1
    samples: list[tuple[int, ...]] = []
    nets: dict[int, int] = {}
    best_rolls: dict[int, int] = {}
    rebuys: list[tuple[int, int]] = []
    rebuy_counts: dict[int, int] = {}
    gaps: list[int] = []
    hands: dict[int, tuple[int, Hand]] = {}
    longest: Hand | None = None
    game: str = DEFAULT_GAME
    outcomes: dict[str, int] = {}

    def set_game(self, rules: GameRules) -> None:
        """Name the table's game, before the first block is added."""
        self.game = rules.name
        if rules.name not in BUILT_IN:
            self.outcomes = dict(zip(rules.outcome_names, rules.outcome_weights, strict=True))

    def add(
        self, block: BlockResult, game: SharedState | None = None, members: Sequence[Member] = ()
    ) -> None:
        """Add a final block, unless it was added before.

        Args:
            block: The block's result.
            game: The state after exactly this block, or None if the node no longer has it because
                it is catching up. With None, the players' net results are updated from the payouts.
            members: The members at this block or a later one. They show which seats were restored.
        """
        if block.height <= self.height:
            return
        self.skip_to(block.height - 1)
        self.height = block.height
        for roll in block.rolls:
            self.started_ms = self.started_ms or block.time_ms
            self._add_roll(roll, members)
            if self.rolls % self.stride == 0:
                self._sample(game if roll is block.rolls[-1] else None, members)

    def skip_to(self, height: int) -> None:
        """Advance the history to `height`, and record a gap if that skips any blocks.

        A gap marks a place in the roll history where rolls may be missing.
        """
        if height > self.height:
            self.height = height
            self.add_gap()

    def add_gap(self) -> None:
        """Record that rolls may be missing after the last one that was added."""
        self.hands.clear()
        if self.rolls not in self.gaps and len(self.gaps) < MARKS_MAX:
            self.gaps.append(self.rolls)

    def copy(self) -> GameHistory:
        """Return a copy that another thread can read while this history changes."""
        fields = msgspec.structs.asdict(self).items()
        copies = {name: value.copy() for name, value in fields if isinstance(value, list | dict)}
        return msgspec.structs.replace(self, **copies)

    def _add_roll(self, roll: RollResult, members: Sequence[Member]) -> None:
        total = roll.outcome if self.outcomes else sum(roll.dice)
        self.rolls += 1
        self.dice = len(roll.dice)
        self.totals[total] = self.totals.get(total, 0) + 1
        gains = Counter[int]()
        for bet in roll.bets:
            gains[bet.player] += bet.profit - bet.lost - bet.vig - bet.rake
        for slot, gain in gains.items():
            self.nets[slot] = self.nets.get(slot, 0) + gain
            self.best_rolls[slot] = max(self.best_rolls.get(slot, 0), gain)
        serial, hand = self.hands.pop(roll.session, (0, None))
        if not (roll.shooter and roll.board_before):  # A game without a board has no hands.
            return
        holders = roll.shooter[0], *earlier_slots(members, roll.shooter[0])
        if hand is None or serial != roll.serial or hand.shooter not in holders:
            hand = Hand(shooter=roll.shooter[0], start=self.rolls - 1)
        point = presentation_of(self.game).point(roll.board_before)
        points = hand.points + (0 < point == total)
        hand = msgspec.structs.replace(hand, end=self.rolls, rolls=hand.rolls + 1, points=points)
        if self.longest is None or hand.rolls > self.longest.rolls:
            self.longest = hand
        if not roll.hand_ended:
            self.hands[roll.session] = roll.serial, hand

    def _sample(self, game: SharedState | None, members: Sequence[Member]) -> None:
        if game is not None:
            for slot, account in enumerate(game.accounts):
                self.nets[slot] = game.net_of(slot)
                taken_over = (game.accounts[old].rebuys for old in earlier_slots(members, slot))
                before = self.rebuy_counts.get(slot, next(taken_over, 0))
                if account.rebuys > before and len(self.rebuys) < MARKS_MAX:
                    self.rebuys.append((slot, self.rolls - self.stride))
                self.rebuy_counts[slot] = account.rebuys
        slots = range(max(self.nets, default=-1) + 1)
        self.samples.append(tuple(self.nets.get(slot, 0) for slot in slots))
        if len(self.samples) == SAMPLES_MAX:
            self.samples, self.stride = self.samples[1::2], 2 * self.stride
