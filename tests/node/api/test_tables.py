"""Starting and stopping nodes through `node.api`: joining, failures, cancellation and isolation."""

import errno
import json
import logging
import os
import tempfile
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio
import trio.testing

from node import system
from node.api import (
    BetPlaced,
    NoTableError,
    OperatorError,
    Player,
    RefusedError,
    host_table,
    join_table,
    local_table,
)
from node.api.stalls import STALL_SECONDS
from node.storage.config import DEFAULT_LISTEN, DataDir, read_config
from tests.fork_server import run_module
from tests.harness.ports import free_address, free_ports, occupy, on_host_of
from tests.node.nodes import runtime_of
from tests.node.processes import UNTIMED_RULES
from transport.base import Address

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def temporary(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The parent of the nodes' temporary directories."""
    (path := tmp_path / "temporary").mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(path))
    return path


def is_empty(directory: Path) -> bool:
    return not any(directory.iterdir())


async def test_host_waits_in_its_lobby_for_a_node_on_another_computer() -> None:
    address = free_address()
    with on_host_of(address.port):
        async with host_table("Anna", seats=2, listen=str(address)) as anna:
            with trio.move_on_after(2 * STALL_SECONDS) as lobby:
                await anna.sit()
            assert lobby.cancelled_caught
            with on_host_of(free_address().port):
                async with join_table(anna.invite, "Ben") as ben:
                    await ben.sit()
                    view = await anna.wait_for(lambda view: view.sessions)
                    assert sorted(view.voters) == ["Anna", "Ben"]


async def test_joined_node_bets_only_with_computers_that_it_found_or_has_approved():
    async with local_table(3) as players, join_table(players[0].invite, "Anna") as anna:
        session = await anna.sit()
        await session.bet("field 10")
        await anna.wait_for(lambda view: view.own.votes)
        async with join_table(players[0].invite, "Max", votes=False):
            await anna.wait_for(lambda view: view.unapproved)
            for make_bet in session.bet, session.command:
                with pytest.raises(RefusedError, match=r"approve Max, .*`Player\.approve`"):
                    await make_bet("pass 10")
            await session.command("down field")
            with pytest.raises(RefusedError, match="no computer named 'Moritz'"):
                await anna.approve("Max", "Moritz")
            assert (await anna.view()).unapproved
            await anna.approve()
            await session.bet("pass 10")


@pytest.mark.parametrize("approves_newcomers", [False, True])
async def test_host_cannot_bring_computers_past_a_joined_node(approves_newcomers):
    async def bring(invite):
        async with join_table(invite, "Max"):
            await trio.sleep_forever()

    async with (
        host_table("Ben", seats=2) as ben,
        join_table(ben.invite, "Anna", approves_newcomers=approves_newcomers) as anna,
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(bring, ben.invite)
        if not approves_newcomers:
            await anna.wait_for(lambda view: view.join_requests)
            await trio.sleep(10)
            assert len((await anna.view()).players) == 2
            await anna.approve("Max")
        await anna.wait_for(lambda view: len(view.voters) == 3)
        await (await anna.sit()).bet("pass 10")
        nursery.cancel_scope.cancel()


async def test_latecomers_join_through_any_member_and_vote_only_if_they_ask() -> None:
    async with (
        local_table(4) as players,
        join_table(players[2].invite, "Watcher", votes=False) as watcher,
        join_table(watcher.invite, "Voter") as voter,
    ):
        view = await voter.wait_for(lambda view: view.own.votes)
        assert sorted(view.voters) == [*(player.name for player in players), "Voter"]
        await voter.leave()
        await players[0].wait_for(lambda view: "Voter" not in view.voters)
        with pytest.raises(NoTableError, match="the node has stopped"):
            await voter.view()


async def test_host_returns_to_its_table_with_its_directory_and_its_own_invite(
    tmp_path: Path,
) -> None:
    async with host_table("Anna", rules=UNTIMED_RULES, data_dir=tmp_path / "anna") as anna:
        await (await anna.sit()).bet("pass 10")
    async with join_table(anna.invite, "Anna", data_dir=str(tmp_path / "anna")) as again:
        assert [bet.stake for bet in (await again.view()).own.bets] == [10]
        assert (await (await again.sit()).roll()).number == 1


async def test_one_program_creates_all_sessions_unless_a_rule_limits_it(tmp_path):
    rules = {**UNTIMED_RULES, "max_sessions": 40}
    async with host_table("Anna", rules=rules) as anna:
        assert [(await anna.create_session()).number for _ in range(40)] == [*range(40)]
    host = partial(host_table, "Anna", data_dir=tmp_path / "anna")
    async with host(rules={**rules, "sessions_per_player": 32}) as anna:
        for _ in range(32):
            await anna.create_session()
    async with host(rules=rules) as anna:  # As with a game that version 0.6.0 has stored.
        with pytest.raises(RefusedError, match="32"):
            await anna.create_session()


async def test_programs_that_are_run_again_return_to_their_game(tmp_path: Path) -> None:
    host = partial(host_table, "Anna", seats=2, data_dir=tmp_path / "anna")
    join = partial(join_table, name="Ben", data_dir=tmp_path / "ben")
    async with host(rules=UNTIMED_RULES) as first, join(first.invite):
        await (await first.sit()).bet("pass 10")
    with pytest.raises(OperatorError, match=r"unfinished game in .* has other rules"):
        async with host():
            pass
    async with host(rules=UNTIMED_RULES) as anna, join(first.invite):
        assert [bet.stake for bet in (await anna.view()).own.bets] == [10]
        assert (await (await anna.sit()).roll()).number == 1


async def test_host_opens_a_new_game_once_its_last_has_ended(tmp_path: Path) -> None:
    async with host_table("Anna", data_dir=tmp_path) as anna:
        await (await anna.sit()).command("end game")
        ended = await anna.wait_for(lambda view: view.ended)
    async with host_table("Anna", data_dir=tmp_path) as anna:
        assert (await anna.view()).chain != ended.chain


async def test_default_address_is_not_saved_for_later_tables_of_a_new_player(
    tmp_path: Path,
) -> None:
    async with (
        host_table("Anna", data_dir=tmp_path / "anna") as anna,
        join_table(anna.invite, "Ben", data_dir=tmp_path / "ben"),
    ):
        pass
    saved = {str(read_config(DataDir(tmp_path / name)).listen) for name in ("anna", "ben")}
    assert saved == {DEFAULT_LISTEN}


async def test_wait_without_a_quorum_names_the_offline_validator_and_the_table_recovers(
    tmp_path: Path,
) -> None:
    async with host_table("Anna", seats=2, rules=UNTIMED_RULES) as anna:
        async with join_table(anna.invite, "Ben", data_dir=tmp_path / "ben"):
            session = await anna.sit()
        async with anna.events() as events:
            for wait in partial(session.bet, "pass 10"), events.__anext__:
                started = trio.current_time()
                with pytest.raises(OperatorError, match=r"no quorum for 30 s.*not connected: Ben"):
                    await wait()
                assert trio.current_time() - started > STALL_SECONDS - 1
            async with trio.open_nursery() as nursery:
                nursery.start_soon(anna.wait_for, lambda view: view.rolls)
                await trio.sleep(STALL_SECONDS / 2)
                async with join_table(anna.invite, "Ben", data_dir=tmp_path / "ben"):
                    assert isinstance(await anext(events), BetPlaced)
                    await trio.sleep(2 * STALL_SECONDS)  # The other task must wait on.
                    await session.roll()


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        ({"seats": 0}, "1 to 16 nodes, not 0"),
        ({"seats": 17}, "1 to 16 nodes, not 17"),
        ({"name": ""}, "nickname"),
        ({"listen": "nowhere"}, "nowhere"),
        ({"rules": {"max_session": 2}}, "did you mean 'max_sessions'"),
        ({"rules": {"max_sessions": 1025}}, "1,?024"),
        ({"rules": {"game": "poker"}}, "unknown game 'poker'"),
        ({"rules": {"betting_max_ms": 1}}, "betting_max_ms is 1"),
    ],
)
async def test_invalid_argument_is_an_error_that_leaves_no_directory(
    arguments: dict[str, Any], reason: str, temporary: Path
) -> None:
    with pytest.raises(OperatorError, match=reason):
        async with host_table(**{"name": "Anna", **arguments}):
            pass
    assert is_empty(temporary)


async def test_host_whose_port_is_taken_says_so() -> None:
    address = Address("127.0.0.1", *free_ports(1))
    async with await occupy(address):
        with pytest.raises(OperatorError, match=f"cannot listen on {address}"):
            async with host_table("Anna", listen=str(address)):
                pass


@pytest.mark.real_os("a node waits for the lock in real time")
async def test_directory_that_is_in_use_is_refused(tmp_path: Path) -> None:
    async with host_table("Anna", data_dir=tmp_path / "anna") as anna:
        with pytest.raises(OperatorError, match="another node is already running"):
            async with host_table("Ben", data_dir=tmp_path / "anna"):
                pass
        await anna.sit()


async def test_join_that_fails_says_why() -> None:
    async def expect(reason: str, invite: str, name: str) -> None:
        with pytest.raises(OperatorError, match=reason):
            async with join_table(invite, name):
                pass

    async with host_table("Anna") as anna:
        await expect("not an invite", "hello", "Ben")
        await expect("already uses this name", anna.invite, "Anna")
    await expect("host is not responding", anna.invite, "Ben")


@pytest.mark.parametrize(
    "error", [ValueError("mine"), ExceptionGroup("mine", [KeyError()]), SystemExit(3)], ids=repr
)
async def test_exception_in_the_block_passes_through_unchanged(
    error: BaseException, temporary: Path
) -> None:
    with pytest.raises(type(error)) as raised:
        async with local_table(2) as (anna, _), anna.events():
            raise error
    assert raised.value is error
    assert is_empty(temporary)


@pytest.mark.parametrize("seconds", [0, 0.001, 0.02, 0.1, 0.3, 5])
async def test_cancellation_at_any_time_stops_the_nodes_and_leaves_nothing_behind(
    seconds: float, temporary: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.WARNING)
    root, tasks = logging.getLogger(), trio.lowlevel.current_statistics().tasks_living
    logging_before = root.level, [*root.handlers]
    with trio.move_on_after(seconds) as scope:
        async with local_table(3):
            await trio.sleep_forever()
    assert scope.cancelled_caught
    assert trio.lowlevel.current_statistics().tasks_living == tasks
    assert (root.level, root.handlers) == logging_before
    assert is_empty(temporary)


@pytest.mark.parametrize("seats", [1, 2], ids=["table", "lobby"])
async def test_end_of_the_block_ends_the_waits_of_tasks_outside_it(seats: int) -> None:
    async def wait(player: Player) -> None:
        with pytest.raises(NoTableError, match="the node has stopped"):
            await player.wait_for(lambda view: view.rolls)

    async with trio.open_nursery() as nursery, host_table("Anna", seats=seats) as anna:
        nursery.start_soon(wait, anna)
        await trio.testing.wait_all_tasks_blocked()


async def test_full_disk_cancels_the_block_and_is_raised_without_a_group() -> None:
    def fail(*_arguments: object) -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    async def play(patch: pytest.MonkeyPatch) -> None:
        async with local_table(2) as players, trio.open_nursery() as nursery:
            patch.setattr(system, "sync_data", fail)
            for player in players:
                nursery.start_soon(player.sit)
            await trio.sleep_forever()

    with (
        pytest.MonkeyPatch.context() as patch,
        pytest.raises(OperatorError, match="the disk is full"),
    ):
        await play(patch)


async def test_node_that_halts_cancels_the_block_and_says_why() -> None:
    async def halt() -> None:
        async with host_table("Anna") as anna:
            runtime_of(anna)._halt("state root differs")
            await trio.sleep_forever()

    with pytest.raises(OperatorError, match="disagrees with the others"):
        await halt()


@pytest.mark.process
def test_local_table_uses_only_loopback_and_its_temporary_directories(
    tmp_path: Path, temporary: Path
) -> None:
    (home := tmp_path / "home").mkdir()
    variables = {
        **dict.fromkeys(("HOME", "USERPROFILE", "BITCRAPS_HOME", "XDG_DATA_HOME"), home),
        **dict.fromkeys(("XDG_CACHE_HOME", "LOCALAPPDATA"), home),
        "TMPDIR": temporary,
    }
    result = run_module(["tests.node.api.audited_table"], variables=variables)
    assert result.returncode == 0, result.stderr
    report = json.loads(result.stdout)
    assert report["destinations"] == report["sockets"] == ["127.0.0.1"]
    assert report["modules"] == []
    assert any(Path(path).is_relative_to(temporary) for path in report["files"])
    assert not [path for path in report["files"] if Path(path).is_relative_to(home)]
    assert is_empty(home)
    assert is_empty(temporary)
