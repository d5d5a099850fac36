"""What a node refuses its own player and its peers, by rates and by the player's own limits."""

import itertools
import json
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest
from click.testing import CliRunner, Result
from hypothesis import given, strategies as st

from consensus.encoding import encode
from consensus.protocol.effects import Now, PeerFault, Send
from consensus.protocol.messages import FrameType
from node.cli.main import commands
from node.errors import OperatorError
from node.game.craps.bets import CrapsBet
from node.game.operations import CreateSession, PlaceBet, Sit
from node.game.params import GameParams
from node.game.receipts import Receipt, ReceiptCode, describe
from node.replica.effects import PeerId
from node.replica.peer_budget import Stopwatch
from node.replica.rate_limit import TokenBucket
from node.replica.replica import Replica
from node.runtime import control, runtime as runtime_module
from node.runtime.personal_limits import (
    COOLING_MS,
    DAY_MS,
    DayBalance,
    Limit,
    LimitSettings,
    PersonalLimits,
    read_limits,
    write_limits,
)
from node.runtime.startup import setup_of
from node.storage.config import DataDir, write_config
from tests.node.fake_replicas import Scripted
from tests.node.runtime.test_runtime import running_table, settled
from tests.node.runtime.test_saved_statistics import folder, node_on  # noqa: F401  (a fixture)
from tests.node.tables import make_table

NOW = 1_700_000_000_000
MINUTE = 60_000
BET = PlaceBet(0, CrapsBet.PASS, 0, 100)
FIRST = PeerId(0)
EVEN = DayBalance(0, 0, 0)
Own = Callable[..., PersonalLimits]


# Rates.


def test_a_bucket_lets_its_burst_pass_then_its_rate() -> None:
    bucket = TokenBucket(10, 20)
    assert [bucket.take(1, 1_000) for _ in range(21)] == [0] * 20 + [100]
    assert bucket.take(1, 1_099) == 1
    assert bucket.take(1, 1_100) == 0
    assert bucket.take(20, 1_100 + 2_000) == 0


def test_who_had_to_wait_is_heard_soon_by_a_node_that_is_at_rest() -> None:
    """It was heard after a minute: a busy computer is enough to make a peer wait."""
    table, keys, _ = make_table(2, params=encode(GameParams()))
    clock_ns = itertools.count(0, 100_000_000)  # each message takes a tenth of a second
    busy = replace(setup_of(table, keys[0]), stopwatch=Stopwatch(lambda: next(clock_ns)))
    replica, junk = Replica(busy), (PeerId(1), b"\xff")
    replica.start(Now(1_000, NOW))
    replica.peer_up(PeerId(1), Now(1_000, NOW))
    assert PeerFault in map(type, replica.receive([junk], Now(1_001, NOW + 1)))
    assert replica.receive([junk], Now(1_002, NOW + 2)) == []
    assert replica.deadline_ms is not None
    assert replica.deadline_ms < 2_000
    effects = replica.handle_deadline(Now(replica.deadline_ms, NOW + 1_000))
    assert PeerFault in map(type, effects)


@given(st.lists(st.tuples(st.integers(0, 500), st.integers(0, 8)), max_size=60))
def test_no_bucket_lets_more_pass_than_its_burst_and_rate(steps: list[tuple[int, int]]) -> None:
    bucket, now, passed = TokenBucket(7, 8), 0, 0
    for wait, count in steps:
        now += wait
        again = bucket.take(count, now)
        if again:
            assert bucket.take(count, now + again - 1) != 0  # and this takes nothing
            now += again
            assert bucket.take(count, now) == 0
        passed += count
        assert passed * 1_000 <= 8_000 + 7 * now


async def test_a_client_beyond_its_rate_is_told_the_limit_and_when_to_try_again(
    folder: DataDir,  # noqa: F811
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(control, "OPERATIONS_PER_SECOND", 10)
    monkeypatch.setattr(control, "OPERATIONS_BURST", 12)
    async with node_on(folder) as client:
        await client.submit([CreateSession(1), Sit(0)])
        await client.submit([BET] * 10)
        with pytest.raises(
            OperatorError, match=r"submit 10 operations in a second.*again in \d+ ms"
        ):
            await client.submit([BET] * 10)
        assert (await client.view()).own.bets[0].stake == 1_000


async def test_gossip_beyond_the_rate_is_dropped_and_counted_against_its_sender(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(runtime_module, "GOSSIP_PER_SECOND", 1)
    monkeypatch.setattr(runtime_module, "GOSSIP_BURST", 3)
    action, vote = bytes((FrameType.ACTION, 0)), bytes((FrameType.VOTE, 0))
    machines = [Scripted(), Scripted(peer_up=[[Send(FIRST, action)] * 5 + [Send(FIRST, vote)] * 5])]
    async with running_table(machines) as runtimes:
        await settled()
        heard = [frame for (batch,) in machines[0].of("receive") for _, frame in batch]
        assert heard == [action] * 3 + [vote] * 5
        faults = runtimes[0].statistics().peer_faults
        assert faults == {"more than 1 actions in a second": 2}


# Personal limits.


@pytest.fixture
def own(tmp_path: Path) -> Own:
    def make(**limits: int) -> PersonalLimits:
        write_limits(
            tmp_path, LimitSettings(**{name: Limit(value) for name, value in limits.items()})
        )
        return PersonalLimits(tmp_path)

    return make


def code_of(receipt: Receipt | None) -> int | None:
    return None if receipt is None else receipt.code


def test_bets_stop_where_losses_and_stakes_together_would_pass_the_limit(own: Own) -> None:
    limits = own(loss=500)
    assert limits.refuse(100, DayBalance(1_000, 700, 0), NOW) is None  # the day begins here
    assert limits.refuse(100, DayBalance(1_000, 1_000, 100), NOW + 1) is None
    refusal = limits.refuse(100, DayBalance(1_000, 1_000, 101), NOW + 2)
    assert refusal is not None
    assert refusal.code == ReceiptCode.OWN_LOSS
    assert describe(refusal) == (
        "your own loss limit is 500 chips in 24 hours: 401 are lost or at stake, so a bet of 100 "
        "goes beyond it: bet less, or wait 1440 minutes"
    )
    assert limits.refuse(100, DayBalance(1_200, 1_000, 101), NOW + 3) is None  # it won some back


def test_bets_stop_some_minutes_after_the_first_of_a_day(own: Own) -> None:
    limits = own(minutes=60)
    assert limits.refuse(100, EVEN, NOW) is None
    assert limits.refuse(100, EVEN, NOW + 60 * MINUTE - 1) is None
    refusal = limits.refuse(100, EVEN, NOW + 60 * MINUTE)
    assert refusal is not None
    assert (refusal.code, refusal.values) == (ReceiptCode.OWN_TIME, (60, 23 * 60))
    assert limits.refuse(100, EVEN, NOW + DAY_MS) is None


def test_a_day_goes_on_in_the_next_run_of_the_node(own: Own, tmp_path: Path) -> None:
    own(loss=500, minutes=60).refuse(100, DayBalance(0, 9_000, 0), NOW)
    limits = PersonalLimits(tmp_path)
    assert code_of(limits.refuse(100, DayBalance(0, 9_450, 0), NOW + 1)) == ReceiptCode.OWN_LOSS
    assert (
        code_of(limits.refuse(100, DayBalance(0, 9_000, 0), NOW + 61 * MINUTE))
        == ReceiptCode.OWN_TIME
    )


def test_a_limit_is_tightened_at_once_and_loosened_after_a_day() -> None:
    limit = Limit().changed(500, NOW)
    assert limit.at(NOW) == 500
    assert limit.changed(400, NOW).at(NOW) == 400
    for looser in (900, 0):
        later = limit.changed(looser, NOW)
        assert later.at(NOW + COOLING_MS - 1) == 500
        assert later.at(NOW + COOLING_MS) == looser
        assert later.changed(500, NOW + 1).at(NOW + 2 * COOLING_MS) == 500  # thought better of
        tighter = later.changed(100, NOW + 1)
        assert tighter.at(NOW + 2 * COOLING_MS) == 100
        restarted = later.changed(950, NOW + 1_000)
        assert restarted.at(NOW + COOLING_MS) == 500


def test_limits_are_followed_when_they_change_and_stay_when_they_break(
    own: Own, tmp_path: Path
) -> None:
    limits = own(loss=50)
    assert code_of(limits.refuse(100, EVEN, NOW)) == ReceiptCode.OWN_LOSS
    write_limits(tmp_path, LimitSettings(loss=Limit(200)))
    limits.refresh()
    assert limits.refuse(100, EVEN, NOW) is None
    (tmp_path / "limits.json").write_text("{")
    with pytest.raises(OperatorError, match="damaged"):
        limits.refresh()
    assert limits.are_set(NOW)


async def test_the_own_node_refuses_what_goes_beyond_and_nobody_elses_state_knows(
    folder: DataDir,  # noqa: F811
) -> None:
    folder.root.mkdir()
    write_limits(folder.root, LimitSettings(loss=Limit(250)))
    async with node_on(folder) as client:
        answers = await client.submit([CreateSession(1), Sit(0), BET, BET, BET])
        assert [answer.receipt.code for answer in answers] == [0, 0, 0, 0, ReceiptCode.OWN_LOSS]
        answers = await client.submit([BET, PlaceBet(0, CrapsBet.PASS, 0, 50)])
        assert [answer.receipt.code for answer in answers] == [ReceiptCode.OWN_LOSS, 0]
        status = await client.status()
        assert status["refused_here"] == 2
        write_limits(folder.root, LimitSettings(loss=Limit(1_000)))
        (answer,) = await client.submit([BET])
        assert answer.receipt.code == 0


def test_the_command_shows_sets_and_refuses(tmp_path: Path) -> None:
    def run(*words: str) -> Result:
        return CliRunner().invoke(commands, ["limits", "--data", str(tmp_path), *words])

    assert run("--loss", "5").exit_code == 2  # no folder of ours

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
    for words in (("--loss", "0"), ("--loss", "-5"), ("--minutes", "1441"), ("--minutes", "ten")):
        result = run(*words)
        assert result.exit_code == 2
        assert "not a number from 1 to" in result.output
