"""Full nodes find, join and play at a table over Bluetooth, without a network (PROTOCOL 14.4)."""

import sys
from contextlib import AbstractAsyncContextManager, ExitStack, nullcontext
from functools import partial
from pathlib import Path

import msgspec
import pytest
import trio

from bench.runtimes import play
from node.cli.main import run_command
from node.control.requests import DecideRequest
from node.game.params import encode_params
from node.lifecycle.seating import NewTable
from node.network.bluetooth import BleLinks, scan_tables
from node.network.invite import format_invite
from node.network.mdns import DiscoveredTable
from node.network.mesh import LocalLinkFactory
from node.storage.keystore import Keys, credentials_of
from tests.node.lifecycle.groups import party, start
from tests.node.network.netns_lan import TerminalPlayer
from tests.node.runtime.test_runtime_table import (
    PARAMS as GAME_PARAMS,
    MemberNode,
    wait_for_agreement,
    wait_for_view,
)
from tests.node.tables import make_table
from tests.transport.ble.virtual_radio import computers

pytestmark = pytest.mark.extended

ROLLS = 3


@pytest.mark.slow
@pytest.mark.skipif(
    sys.platform != "linux", reason="on other systems this would use the real adapter"
)
def test_missing_bluetooth_service_gives_a_one_line_error_with_advice(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("DBUS_SYSTEM_BUS_ADDRESS", f"unix:path={tmp_path / 'missing'}")
    data_args = ["--data", str(tmp_path / "anna")]
    assert run_command(["init", *data_args, "--nickname", "anna"]) == 0
    for args in (
        ["join", "--listen", "127.0.0.1:0"],
        ["host", "--name", "friday", "--seats", "2"],
    ):
        capsys.readouterr()
        assert run_command([*args, "--bluetooth", *data_args]) in {1, 2}
        assert "Bluetooth is unavailable: " in (error := capsys.readouterr().err.splitlines()[-1])
        assert "install and start bluez" in error


@pytest.mark.slow
async def test_player_in_range_discovers_and_joins_a_lobby_without_a_network(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("transport.ble.adapter.SCAN_SECONDS", 1)
    async with computers(2) as (_, (first, second), _), party(tmp_path) as group:
        anna, ben = await group.player("anna"), await group.player("ben")
        adapters = {anna.keys: first, ben.keys: second}

        def open_adapter(keys: Keys, **_: bool) -> AbstractAsyncContextManager[LocalLinkFactory]:
            return nullcontext(partial(BleLinks, adapters[keys], credentials_of(keys)))

        monkeypatch.setattr("node.lifecycle.node.open_bluetooth", open_adapter)
        await anna.host(NewTable(name="friday", params=encode_params(GAME_PARAMS), advertises=True))
        discovered: tuple[DiscoveredTable, ...] = ()
        while not discovered:
            discovered = await scan_tables(second)
        (table,) = discovered
        assert (table.name, table.member) == ("friday", "anna")
        unreachable_invite = msgspec.structs.replace(table.invite, addresses=("127.0.0.1:1",))
        ben.join(format_invite(unreachable_invite))
        (request,) = (await anna.lobby(lambda lobby: lobby.requests)).requests
        await anna.control.call(DecideRequest(request.id, "approve"))
        await start(anna, ben)


@pytest.mark.namespace
@pytest.mark.slow
@pytest.mark.needs("dbus-daemon", "namespaces")
async def test_two_cli_processes_without_a_network_start_a_table_over_bluetooth(
    tmp_path: Path,
) -> None:
    from tests.transport.ble.bluez_daemon import BluezDaemon, system_bus  # only on Linux

    with ExitStack() as stack:
        async with computers(0) as (air, _, nursery):
            buses = list[str]()
            for index, name in enumerate(("first", "second")):
                (tmp_path / name).mkdir()
                buses.append(stack.enter_context(system_bus(tmp_path / name)))
                device = await air.thread.call(air.device(index))
                nursery.start_soon(air.thread.call, BluezDaemon(device).serve(buses[index]))
            await trio.to_thread.run_sync(partial(play_over_bluetooth, tmp_path, *buses))


def play_over_bluetooth(root: Path, first_bus: str, second_bus: str) -> None:
    """Host, join and sit at a table with two processes, each with its own D-Bus system bus."""
    table_args = "--name", "friday", "--seats", "2"
    anna = TerminalPlayer(root, "anna", "host", *table_args, "--bluetooth", bluetooth=first_bus)
    anna.wait_for_output("1 of 2 seats taken: anna")
    ben = TerminalPlayer(root, "ben", "join", "--bluetooth", bluetooth=second_bus)
    ben.wait_for_output("1  friday, with anna")
    ben.type_line("1")
    anna.wait_for_output("type `admit ben`")
    anna.type_line("admit ben")
    ben.wait_for_output("Type `ready`")
    ben.type_line("ready")
    for player in (anna, ben):
        player.wait_for_output("friday: at the table")
        player.type_line("sit")
    anna.wait_for_output("ben takes a seat")
    ben.wait_for_output("anna takes a seat")
    for player in (anna, ben):
        player.type_line("quit")
        assert player.process.wait(60) == 0


@pytest.mark.slow
async def test_five_members_play_when_two_are_out_of_range_and_need_a_forwarder(
    tmp_path: Path,
) -> None:
    async with computers(5) as (air, adapters, nursery):
        air.out_of_range = {frozenset({0, 4})}
        # No member listens on the address in the table file, so only Bluetooth links work.
        table, keys, _ = make_table(5, params=encode_params(GAME_PARAMS))
        members = [MemberNode(tmp_path, table, keys, [0] * 5, index) for index in range(5)]
        for member, adapter in zip(members, adapters, strict=True):
            member.local_links = BleLinks(
                adapter, credentials_of(member.keys), table.descriptor.group, table.chain_id
            )
            await nursery.start(member.run)
            nursery.start_soon(play, member.runtime, ROLLS)
        for member in members:
            await wait_for_view(member, lambda view: view.rolls >= ROLLS)
        assert (await wait_for_agreement(members))[0].rolls == ROLLS
        transports = [
            [peer.transport for peer in member.runtime.mesh.statistics()] for member in members
        ]
        assert transports[0][4] == transports[4][0] == "forwarded"
        assert {transport for row in transports for transport in row} == {
            "",
            "bluetooth",
            "forwarded",
        }
