"""The player's personal loss and time limits."""

import json
from collections.abc import Callable
from pathlib import Path

import pytest
import trio
from click.testing import CliRunner, Result

from netsim.cluster.genesis import build_signed_table
from node.cli.main import commands
from node.control.control import Control, NodeAccess
from node.control.requests import GetStatus
from node.errors import OperatorError
from node.game.craps.bets import CrapsBet
from node.game.operations import CreateSession, PlaceBet, Sit
from node.game.params import GameParams, encode_params
from node.game.receipts import Receipt, ReceiptCode, describe
from node.lifecycle.node import Node, NodeOptions
from node.runtime.personal_limits import (
    COOLING_OFF_MS,
    DAY_MS,
    Limit,
    LimitSettings,
    PersonalLimits,
    TableBalance,
    read_limits,
    write_limits,
)
from node.storage.config import DataDir, write_config
from tests.node.lifecycle.test_node import end_and_continue
from tests.node.lifecycle.test_rejoining import KEYS, group_table
from tests.node.nodes import running_node, solo_client
from tests.node.runtime.test_saved_statistics import data_dir  # noqa: F401  (a fixture)
from tests.node.tables import HOST, free_ports, make_table

NOW = 1_700_000_000_000
MINUTE = 60_000
BET = PlaceBet(0, CrapsBet.PASS, 0, 100)
CHAIN = bytes(32)
EVEN_BALANCE = TableBalance(CHAIN, 0, 0)
LimitsFactory = Callable[..., PersonalLimits]


@pytest.fixture
def make_limits(tmp_path: Path) -> LimitsFactory:
    def make(**limits: int) -> PersonalLimits:
        write_limits(
            tmp_path, LimitSettings(**{name: Limit(value) for name, value in limits.items()})
        )
        return PersonalLimits(tmp_path, lambda _: None)

    return make


def code_of(receipt: Receipt | None) -> int | None:
    return None if receipt is None else receipt.code


def test_bet_is_refused_if_losses_plus_stakes_would_exceed_the_loss_limit(
    make_limits: LimitsFactory,
) -> None:
    limits = make_limits(loss=500)
    # This first bet starts the 24-hour period.
    assert limits.check_bet(100, TableBalance(CHAIN, 300, 0), NOW) is None
    assert limits.check_bet(100, TableBalance(CHAIN, 0, 100), NOW + 1) is None
    refusal = limits.check_bet(100, TableBalance(CHAIN, 0, 101), NOW + 2)
    assert refusal is not None
    assert refusal.code == ReceiptCode.LOSS_LIMIT
    assert describe(refusal) == (
        "your loss limit is 500 chips in 24 hours, and you have lost or bet 401, so a bet of 100 "
        "would exceed it: bet less, or wait 1440 minutes"
    )
    # The player has won some chips back.
    assert limits.check_bet(100, TableBalance(CHAIN, 200, 101), NOW + 3) is None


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
    make_limits(loss=500, minutes=60).check_bet(100, TableBalance(CHAIN, -9_000, 0), NOW)
    limits = PersonalLimits(tmp_path, lambda _: None)
    assert (
        code_of(limits.check_bet(100, TableBalance(CHAIN, -9_450, 0), NOW + 1))
        == ReceiptCode.LOSS_LIMIT
    )
    assert (
        code_of(limits.check_bet(100, TableBalance(CHAIN, -9_000, 0), NOW + 61 * MINUTE))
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
    async with solo_client(data_dir) as client:
        results = await client.submit([CreateSession(1), Sit(0), BET, BET, BET])
        assert [result.receipt.code for result in results] == [0, 0, 0, 0, ReceiptCode.LOSS_LIMIT]
        results = await client.submit([BET, PlaceBet(0, CrapsBet.PASS, 0, 50)])
        assert [result.receipt.code for result in results] == [ReceiptCode.LOSS_LIMIT, 0]
        status = await client.call(GetStatus())
        assert status["refused_locally"] == 2
        write_limits(data_dir.root, LimitSettings(loss=Limit(1_000)))
        (result,) = await client.submit([BET])
        assert result.receipt.code == 0


async def bet_on_seven(client: NodeAccess, chips: int) -> int:
    """Make a bet that the next roll decides, wait for that, and return the receipt's code."""
    await client.wait_for_view(lambda view: view.own.seated and view.betting)
    (result,) = await client.submit([PlaceBet(0, CrapsBet.ANY_SEVEN, 0, chips)])
    await client.wait_for_view(lambda view: not view.own.bets)
    return result.receipt.code


async def lose_until(client: NodeAccess, stack: int) -> None:
    """Bet until the player has exactly `stack` chips. Five of six bets lose."""
    while excess := (await client.view()).own.stack - stack:
        assert await bet_on_seven(client, min(excess, 1_000)) == ReceiptCode.DONE


@pytest.mark.slow
async def test_loss_limit_holds_over_continued_games_and_a_restart(tmp_path: Path) -> None:
    params = GameParams(betting_min_ms=0, betting_max_ms=50)
    table, (keys,), _ = make_table(1, params=encode_params(params))
    write_limits(tmp_path, LimitSettings(loss=Limit(200)))
    with trio.fail_after(120):
        async with running_node(DataDir(tmp_path), table, keys) as node:
            client = Control(node)
            await client.submit([Sit(0)])
            for lost in (80, 160):
                await lose_until(client, params.buy_in - lost)
                old = await node.at_table()
                await end_and_continue(client)
                await old.runtime.ended.wait()
                assert await bet_on_seven(client, 201 - lost) == ReceiptCode.LOSS_LIMIT
            table = (await node.at_table()).runtime.table
        async with running_node(DataDir(tmp_path), table, keys) as node:
            client = Control(node)
            assert await bet_on_seven(client, 41) == ReceiptCode.LOSS_LIMIT
            await lose_until(client, params.buy_in - 200)
            assert await bet_on_seven(client, 1) == ReceiptCode.LOSS_LIMIT


@pytest.mark.slow
async def test_bets_left_up_at_an_unfinished_table_count_at_the_next(tmp_path: Path) -> None:
    write_limits(tmp_path, LimitSettings(loss=Limit(150)))
    keys, (port,) = KEYS["Anna"], free_ports(1)
    first = build_signed_table([keys], encode_params(GameParams()), addresses=[(f"{HOST}:{port}",)])
    second = group_table({"Anna": port})
    assert first.descriptor.group != second.descriptor.group
    with trio.fail_after(60):
        async with running_node(DataDir(tmp_path), first, keys) as node:
            results = await Control(node).submit([Sit(0), BET])
            assert [result.receipt.code for result in results] == [0, 0]
        async with running_node(DataDir(tmp_path), second, keys) as node:
            results = await Control(node).submit([Sit(0), BET, PlaceBet(0, CrapsBet.PASS, 0, 40)])
            assert [result.receipt.code for result in results] == [0, ReceiptCode.LOSS_LIMIT, 0]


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


@pytest.mark.slow
async def test_group_that_counts_toward_todays_loss_limit_is_not_deleted(tmp_path: Path) -> None:
    params = GameParams(betting_min_ms=0, betting_max_ms=50)
    table, (keys,), _ = make_table(1, params=encode_params(params))
    write_limits(tmp_path, LimitSettings(loss=Limit(200)))
    async with running_node(DataDir(tmp_path), table, keys) as node:
        await Control(node).submit([Sit(0)])
        assert await bet_on_seven(Control(node), 5) == ReceiptCode.DONE
    node = Node(DataDir(tmp_path), NodeOptions(), keys)
    with pytest.raises(OperatorError, match="today's loss limit"):
        node.delete_group(node.games(), force=True)
    assert [game.has_files for game in node.games()] == [True]
