"""Rate limits for clients and peers, and the player's personal loss and time limits."""

import itertools
import json
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest
import trio.testing
from click.testing import CliRunner, Result
from hypothesis import given, strategies as st

from consensus.encoding import encode
from consensus.protocol.effects import Now, PeerFault, Send
from consensus.protocol.messages import FrameType
from node.cli.main import commands
from node.control import control
from node.errors import OperatorError
from node.game.craps.bets import CrapsBet
from node.game.operations import CreateSession, PlaceBet, Sit
from node.game.params import GameParams
from node.game.receipts import Receipt, ReceiptCode, describe
from node.lifecycle.startup import replica_setup
from node.replica.effects import PeerId
from node.replica.peer_budget import Stopwatch
from node.replica.replica import Replica
from node.runtime.personal_limits import (
    COOLING_OFF_MS,
    DAY_MS,
    DayBalance,
    Limit,
    LimitSettings,
    PersonalLimits,
    read_limits,
    write_limits,
)
from node.runtime.reporting import collect_statistics
from node.storage.config import DataDir, write_config
from tests.node.fake_replicas import ScriptedReplica
from tests.node.runtime.test_runtime import running_table, wait_until_idle
from tests.node.runtime.test_saved_statistics import data_dir, running_node  # noqa: F401  (a fixture)
from tests.node.tables import make_table
from transport.rate_limit import TokenBucket

NOW = 1_700_000_000_000
MINUTE = 60_000
BET = PlaceBet(0, CrapsBet.PASS, 0, 100)
FIRST_PEER = PeerId(0)
EVEN_BALANCE = DayBalance(0, 0, 0)
LimitsFactory = Callable[..., PersonalLimits]


# Rate limits.


def test_token_bucket_allows_its_burst_and_then_its_rate() -> None:
    bucket = TokenBucket(10, 20)
    assert [bucket.take(1, 1_000) for _ in range(21)] == [0] * 20 + [100]
    assert bucket.take(1, 1_099) == 1
    assert bucket.take(1, 1_100) == 0
    assert bucket.take(20, 1_100 + 2_000) == 0


async def test_token_bucket_delays_a_paced_caller_even_for_more_than_its_burst(
    autojump_clock: trio.testing.MockClock,
) -> None:
    bucket, times = TokenBucket(10, 2), []
    for count in (1, 1, 1, 5):
        await bucket.pace(count)
        times.append(autojump_clock.current_time())
    assert times == pytest.approx([0, 0, 0.1, 0.6])


def test_idle_replica_sets_a_deadline_to_process_a_throttled_peers_frames() -> None:
    """A busy computer is enough to exhaust a peer's work budget, so the delay must be short."""
    table, keys, _ = make_table(2, params=encode(GameParams()))
    clock_ns = itertools.count(0, 100_000_000)  # Each message takes 100 ms to process.
    slow_setup = replace(replica_setup(table, keys[0]), stopwatch=Stopwatch(lambda: next(clock_ns)))
    replica, junk = Replica(slow_setup), (PeerId(1), b"\xff")
    replica.start(Now(1_000, NOW))
    replica.peer_up(PeerId(1), Now(1_000, NOW))
    assert PeerFault in map(type, replica.receive([junk], Now(1_001, NOW + 1)))
    assert replica.receive([junk], Now(1_002, NOW + 2)) == []
    assert replica.deadline_ms is not None
    assert replica.deadline_ms < 2_000
    effects = replica.handle_deadline(Now(replica.deadline_ms, NOW + 1_000))
    assert PeerFault in map(type, effects)


@pytest.mark.slow
@given(st.lists(st.tuples(st.integers(0, 500), st.integers(0, 8)), max_size=60))
def test_token_bucket_never_allows_more_than_its_burst_plus_its_rate(
    steps: list[tuple[int, int]],
) -> None:
    bucket, now, allowed = TokenBucket(7, 8), 0, 0
    for wait, count in steps:
        now += wait
        retry_ms = bucket.take(count, now)
        if retry_ms:
            assert bucket.take(count, now + retry_ms - 1) != 0  # A refused call takes no tokens.
            now += retry_ms
            assert bucket.take(count, now) == 0
        allowed += count
        assert allowed * 1_000 <= 8_000 + 7 * now


@pytest.mark.slow
async def test_client_over_its_rate_limit_gets_an_error_with_the_limit_and_retry_time(
    data_dir: DataDir,  # noqa: F811
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(control, "OPERATIONS_PER_SECOND", 10)
    monkeypatch.setattr(control, "OPERATIONS_BURST", 12)
    async with running_node(data_dir) as client:
        await client.submit([CreateSession(1), Sit(0)])
        await client.submit([BET] * 10)
        with pytest.raises(
            OperatorError, match=r"submit 10 operations per second; retry these 10 in \d+ ms"
        ):
            await client.submit([BET] * 10)
        assert (await client.view()).own.bets[0].stake == 1_000


@pytest.mark.slow
async def test_peer_that_forwards_many_actions_is_not_blamed() -> None:
    action = bytes((FrameType.ACTION, 0))
    machines = [ScriptedReplica(), ScriptedReplica(peer_up=[[Send(FIRST_PEER, action)] * 6_000])]
    async with running_table(machines) as runtimes:
        await wait_until_idle()
        received = [frame for (batch,) in machines[0].calls_of("receive") for _, frame in batch]
        assert received == [action] * 6_000
        assert collect_statistics(runtimes[0]).peer_faults == {}


# Personal limits.


@pytest.fixture
def make_limits(tmp_path: Path) -> LimitsFactory:
    def make(**limits: int) -> PersonalLimits:
        write_limits(
            tmp_path, LimitSettings(**{name: Limit(value) for name, value in limits.items()})
        )
        return PersonalLimits(tmp_path)

    return make


def code_of(receipt: Receipt | None) -> int | None:
    return None if receipt is None else receipt.code


def test_bet_is_refused_if_losses_plus_stakes_would_exceed_the_loss_limit(
    make_limits: LimitsFactory,
) -> None:
    limits = make_limits(loss=500)
    # This first bet starts the 24-hour period.
    assert limits.check_bet(100, DayBalance(1_000, 700, 0), NOW) is None
    assert limits.check_bet(100, DayBalance(1_000, 1_000, 100), NOW + 1) is None
    refusal = limits.check_bet(100, DayBalance(1_000, 1_000, 101), NOW + 2)
    assert refusal is not None
    assert refusal.code == ReceiptCode.LOSS_LIMIT
    assert describe(refusal) == (
        "your loss limit is 500 chips in 24 hours, and you have lost or bet 401, so a bet of 100 "
        "would exceed it: bet less, or wait 1440 minutes"
    )
    # The player has won some chips back.
    assert limits.check_bet(100, DayBalance(1_200, 1_000, 101), NOW + 3) is None


def test_bets_are_refused_after_the_time_limit_until_24_hours_have_passed(
    make_limits: LimitsFactory,
) -> None:
    limits = make_limits(minutes=60)
    assert limits.check_bet(100, EVEN_BALANCE, NOW) is None
    assert limits.check_bet(100, EVEN_BALANCE, NOW + 60 * MINUTE - 1) is None
    refusal = limits.check_bet(100, EVEN_BALANCE, NOW + 60 * MINUTE)
    assert refusal is not None
    assert (refusal.code, refusal.values) == (ReceiptCode.TIME_LIMIT, (60, 23 * 60))
    assert limits.check_bet(100, EVEN_BALANCE, NOW + DAY_MS) is None


def test_daily_losses_and_playing_time_survive_a_restart(
    make_limits: LimitsFactory, tmp_path: Path
) -> None:
    make_limits(loss=500, minutes=60).check_bet(100, DayBalance(0, 9_000, 0), NOW)
    limits = PersonalLimits(tmp_path)
    assert (
        code_of(limits.check_bet(100, DayBalance(0, 9_450, 0), NOW + 1)) == ReceiptCode.LOSS_LIMIT
    )
    assert (
        code_of(limits.check_bet(100, DayBalance(0, 9_000, 0), NOW + 61 * MINUTE))
        == ReceiptCode.TIME_LIMIT
    )


def test_limit_is_tightened_at_once_but_loosened_only_after_a_day() -> None:
    limit = Limit().with_value(500, NOW)
    assert limit.at(NOW) == 500
    assert limit.with_value(400, NOW).at(NOW) == 400
    for looser in (900, 0):
        later = limit.with_value(looser, NOW)
        assert later.at(NOW + COOLING_OFF_MS - 1) == 500
        assert later.at(NOW + COOLING_OFF_MS) == looser
        # Setting the old value again cancels the pending change.
        assert later.with_value(500, NOW + 1).at(NOW + 2 * COOLING_OFF_MS) == 500
        tighter = later.with_value(100, NOW + 1)
        assert tighter.at(NOW + 2 * COOLING_OFF_MS) == 100
        restarted = later.with_value(950, NOW + 1_000)
        assert restarted.at(NOW + COOLING_OFF_MS) == 500


def test_limits_file_is_reloaded_and_a_corrupt_file_leaves_limits_in_force(
    make_limits: LimitsFactory, tmp_path: Path
) -> None:
    limits = make_limits(loss=50)
    assert code_of(limits.check_bet(100, EVEN_BALANCE, NOW)) == ReceiptCode.LOSS_LIMIT
    write_limits(tmp_path, LimitSettings(loss=Limit(200)))
    limits.refresh()
    assert limits.check_bet(100, EVEN_BALANCE, NOW) is None
    (tmp_path / "limits.json").write_text("{")
    with pytest.raises(OperatorError, match="damaged"):
        limits.refresh()
    assert limits.are_set(NOW)


@pytest.mark.slow
async def test_node_refuses_bets_over_the_loss_limit_locally(
    data_dir: DataDir,  # noqa: F811
) -> None:
    data_dir.root.mkdir()
    write_limits(data_dir.root, LimitSettings(loss=Limit(250)))
    async with running_node(data_dir) as client:
        results = await client.submit([CreateSession(1), Sit(0), BET, BET, BET])
        assert [result.receipt.code for result in results] == [0, 0, 0, 0, ReceiptCode.LOSS_LIMIT]
        results = await client.submit([BET, PlaceBet(0, CrapsBet.PASS, 0, 50)])
        assert [result.receipt.code for result in results] == [ReceiptCode.LOSS_LIMIT, 0]
        status = await client.status()
        assert status["refused_locally"] == 2
        write_limits(data_dir.root, LimitSettings(loss=Limit(1_000)))
        (result,) = await client.submit([BET])
        assert result.receipt.code == 0


def test_limits_command_shows_sets_and_validates_limits(tmp_path: Path) -> None:
    def run(*args: str) -> Result:
        return CliRunner().invoke(commands, ["limits", "--data", str(tmp_path), *args])

    assert run("--loss", "5").exit_code == 2  # not a data directory yet

    write_config(DataDir(tmp_path), "anna")
    assert "no limit" in run().output
    assert json.loads(run("--loss", "500", "--minutes", "60", "--json").output) == {
        "loss": 500, "loss_later": None, "loss_later_from_ms": None,
        "minutes": 60, "minutes_later": None, "minutes_later_from_ms": None,
    }  # fmt: skip
    assert (
        "500 chips in 24 hours from the first bet; 900 chips in 24 h" in run("--loss", "900").output
    )
    assert (
        "60 minutes in 24 hours from the first bet; no limit in 24 h"
        in run("--minutes", "none").output
    )
    assert read_limits(tmp_path).loss.value == 500
    for args in (("--loss", "0"), ("--loss", "-5"), ("--minutes", "1441"), ("--minutes", "ten")):
        result = run(*args)
        assert result.exit_code == 2
        assert "not a number from 1 to" in result.output
