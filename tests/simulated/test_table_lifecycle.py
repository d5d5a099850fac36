"""A table grows from one validator to sixteen and shrinks to four (PROTOCOL 13)."""

import random

import pytest

from node.game.params import GameParams, JoinRule
from node.game.receipts import DONE
from node.replica.absence import ABSENT_MS
from node.replica.membership import EPOCH_MS_MIN, SetVote
from tests.harness.craps_cluster import CrapsCluster
from tests.simulated.scenarios import crash_soon

ROLL_MS = 30_000
"""Time limit for one roll, including an epoch change and a restart."""


class LifecycleDriver:
    """Drives a table through membership changes, crashes and rolls."""

    def __init__(self, seed: int) -> None:
        self.table = CrapsCluster(1, seed, newcomers=15, params=GameParams(join_rule=JoinRule.OPEN))
        self.rng = random.Random(seed)
        self.rolls = 0

    def set_vote_and_crash(self, index: int, vote: int) -> None:
        """Submit a member's vote request, crash its node soon after, and wait for the change."""
        self.table.submit(index, SetVote(vote))
        network = self.table.network
        crash_soon(network, index, self.rng.randrange(12), self.rng.randrange(300, 2_000))
        network.run(network.now_ms + 2_000)
        while self.table.replicas[index].final.membership.members[index].wants_vote != vote:
            # The node crashed before the request was durable.
            self.table.submit_and_wait(index, SetVote(vote))

    def roll(self, count: int = 1) -> None:
        self.rolls = max(self.rolls, len(self.table.rolls)) + count
        self.table.play(self.rolls, limit_ms=count * ROLL_MS)

    def play_until_validators(self, count: int) -> None:
        """Play until the table has exactly `count` validators."""
        for _ in range(10):
            if len(self.table.validator_slots) == count:
                return
            self.table.network.run(self.table.network.now_ms + EPOCH_MS_MIN // 2)
            self.roll()
        raise AssertionError(
            f"the validators are {self.table.validator_slots}; expected {count} of them"
        )

    def check_ledger(self) -> None:
        """Assert that all nodes agree and that each balance matches the player's bet results."""
        self.table.settle()
        game = self.table.replicas[0].final.game
        for player, account in enumerate(game.accounts):
            net_winnings = sum(
                bet.profit - bet.lost - bet.vig - bet.rake
                for roll in self.table.rolls
                for bet in roll.bets
                if bet.player == player
            )
            staked = sum(
                bet.stake + bet.vig
                for session in game.sessions
                if session is not None
                for seat in session.seats
                if seat is not None and seat.player == player
                for bet in seat.bets.values()
            )
            assert account.chips + staked == GameParams().buy_in + net_winnings, f"player {player}"


@pytest.mark.long
@pytest.mark.parametrize("seed", [3])
def test_table_grows_from_1_to_16_validators_and_shrinks_to_4_during_play(
    seed: int,
) -> None:
    driver = LifecycleDriver(seed)
    table = driver.table
    for index in range(1, 16):
        table.join(index)
        driver.set_vote_and_crash(index, 1)
        if index % 5 == 0:
            driver.roll()
    driver.play_until_validators(16)
    driver.check_ledger()
    assert table.network.now_ms < 400_000
    for index in range(15, 6, -1):
        driver.set_vote_and_crash(index, 0)
        if index % 3 == 0:
            driver.roll()
    driver.play_until_validators(7)
    driver.check_ledger()
    assert table.network.crashes > 10
    table.network.crash(6)
    while not table.replicas[0].final.membership.is_inactive(6):
        assert 6 in table.validator_slots
        # Idle time is cheap to simulate.
        table.network.run(table.network.now_ms + ABSENT_MS // 2)
        driver.roll()
    assert 6 in table.validator_slots, (
        "removing the offline validator would not improve fault tolerance"
    )
    assert table.submit_and_wait(5, SetVote(0)) == DONE
    driver.play_until_validators(5)
    assert table.validator_slots == [0, 1, 2, 3, 4], (
        "five online validators tolerate one failure; six with one offline tolerate none"
    )
    table.network.boot(6)
    driver.play_until_validators(6)
    assert 6 in table.validator_slots, "the restarted validator should rejoin automatically"
    for index in (6, 5, 4):
        assert table.submit_and_wait(index, SetVote(0)) == DONE
    driver.play_until_validators(4)
    driver.check_ledger()
    assert table.validator_slots == [0, 1, 2, 3]
    assert table.network.now_ms < 900_000
