"""Full nodes find, join and play at a table over Bluetooth, without a network (PROTOCOL 14.4)."""

from pathlib import Path

import msgspec
import pytest
import trio

pytest.importorskip("dbus_fast", reason="BlueZ exists only on Linux")

from node.cli.main import run_command
from node.control.requests import DecideRequest
from node.game.params import encode_params
from node.group.roles.lobby_host import NewTable
from node.network.bluetooth import BleLinks, advertised_name, scan_tables
from node.network.invite import format_invite
from node.network.mdns import DiscoveredTable
from node.storage.keystore import credentials_of
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.harness.runtimes import play
from tests.node.group.groups import party, start
from tests.node.network.netns_lan import TerminalPlayer
from tests.node.runtime.members import (
    PARAMS as GAME_PARAMS,
    MemberNode,
    wait_for_agreement,
    wait_for_view,
)
from tests.node.tables import INVITE, make_table
from tests.transport.ble.streams import wait_until
from tests.transport.ble.virtual_radio import computers, virtual_radio
from tests.transport.links import A, B, credentials
from transport.base import Counters
from transport.endpoint import LinkListener
from transport.link import NO_CHAIN, Link

pytestmark = [pytest.mark.extended, pytest.mark.needs("dbus-daemon")]

ROLLS = 3


@pytest.mark.slow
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
        for player, bluetooth in (anna, first), (ben, second):
            player.node.adapter._bluetooth = bluetooth
            player.node.uses_bluetooth.set(True)
        await anna.host(NewTable(name="friday", params=encode_params(GAME_PARAMS), advertises=True))
        discovered: tuple[DiscoveredTable, ...] = ()
        while not discovered:
            discovered = await scan_tables(second)
        (table,) = discovered
        assert (table.name, table.member) == ("friday", "anna")
        unreachable_invite = msgspec.structs.replace(
            table.require_invite(), addresses=("127.0.0.1:1",)
        )
        ben.join(format_invite(unreachable_invite))
        (request,) = (await anna.lobby(lambda lobby: lobby.requests)).requests
        await anna.control.call(DecideRequest(request.id, "approve"))
        await start(anna, ben)


@pytest.mark.slow
async def test_copy_of_a_lobby_with_another_host_does_not_hide_the_original(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("transport.ble.adapter.SCAN_SECONDS", 1)
    async with computers(3) as (_, (scanner, *hosts), _), trio.open_nursery() as nursery:
        for bluetooth, key in zip(
            hosts, (A.identity.public_key, B.identity.public_key), strict=True
        ):
            invite = format_invite(msgspec.structs.replace(INVITE, host=key))
            name = advertised_name(INVITE.group, key)
            bluetooth.set_table_info(name, f"{invite}\nfriday\nanna\n".encode())
            nursery.start_soon(bluetooth.advertise, name, lambda _: None)
        while len(tables := await scan_tables(scanner)) < len(hosts):
            pass  # A scan can end before it has heard both.
        assert len(tables) == len(hosts)
        nursery.cancel_scope.cancel()


@pytest.mark.namespace
@pytest.mark.slow
@pytest.mark.needs("dbus-daemon", "namespaces")
def test_two_cli_processes_without_a_network_start_a_table_over_bluetooth(tmp_path: Path) -> None:
    with virtual_radio(2) as radio:
        play_over_bluetooth(tmp_path, *radio.buses)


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
        assert player.process.wait(TIMEOUT_SECONDS) == 0


@pytest.mark.slow
async def test_five_members_play_when_two_are_out_of_range_and_need_a_forwarder(
    tmp_path: Path,
) -> None:
    async with computers(5) as (air, adapters, nursery):
        air.separate(0, 4)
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


async def test_joiner_dials_again_after_a_connection_has_failed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("transport.ble.adapter.CONNECT_TIMEOUT_SECONDS", 2)
    host, joiner, group = credentials(A), credentials(B), bytes(32)
    async with computers(2) as (radio, (first, second), nursery):
        listener = LinkListener(host, group, lambda _: True, Counters(), Link.keep_alive)
        nursery.start_soon(BleLinks(first, host, group, NO_CHAIN).receive, listener)

        async def answer_the_second_dial() -> None:
            await wait_until(lambda: radio.daemons[1].dials > 0)
            monkeypatch.setattr("transport.ble.adapter.CONNECT_TIMEOUT_SECONDS", TIMEOUT_SECONDS)
            await wait_until(lambda: radio.daemons[1].dials > 1)
            radio.daemons[0].is_connectable = True

        radio.daemons[0].is_connectable = False
        nursery.start_soon(answer_the_second_dial)
        link = await BleLinks(second, joiner, group, NO_CHAIN).dial(host.identity)
        assert link.peer == host.identity
        await link.aclose()
