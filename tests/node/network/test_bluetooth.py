"""PROTOCOL 14.4: members without any network play by Bluetooth, at whole nodes."""

import sys
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import msgspec
import pytest
import trio

from node.cli.main import run_command
from node.client.play import Bot
from node.client.strategies import STRATEGIES
from node.game.params import encode_params
from node.game.registry import CRAPS
from node.network.bluetooth import BleLinks, scan_tables
from node.network.invite import format_invite
from node.network.join import join
from node.network.lobby import host
from node.network.lobby_messages import LobbyView
from node.network.mdns import DiscoveredTable
from node.runtime.control import Control
from node.storage.keystore import credentials_of
from node.storage.table_file import Table, rules_of
from tests.namespaces import own_network
from tests.node.network.lobbies import HERE, KEYS, PARAMS
from tests.node.network.netns_lan import Person
from tests.node.runtime.test_runtime_table import PARAMS as TERMS, MemberPlace, all_agree, until
from tests.node.tables import make_table
from tests.transport.ble.bluez_daemon import BluezDaemon, own_bus, system_bus
from tests.transport.ble.virtual_radio import computers

ROLLS = 20


@pytest.mark.skipif(sys.platform != "linux", reason="elsewhere this would use the computer's own")
def test_where_there_is_no_bluetooth_one_sentence_says_what_to_do(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("DBUS_SYSTEM_BUS_ADDRESS", f"unix:path={tmp_path / 'nobody'}")
    home = ["--data", str(tmp_path / "anna")]
    assert run_command(["init", *home, "--nickname", "anna"]) == 0
    for words in (
        ["join", "--listen", "127.0.0.1:0"],
        ["host", "--name", "friday", "--seats", "2"],
    ):
        capsys.readouterr()
        assert run_command([*words, "--bluetooth", *home]) in {1, 2}
        assert "no Bluetooth: " in (said := capsys.readouterr().err.splitlines()[-1])
        assert "install and start bluez" in said


async def test_who_is_near_finds_a_table_and_is_let_in_without_any_network(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("transport.ble.adapter.LOOK_SECONDS", 1)
    async with computers(2) as (_, (first, second), nursery):
        anna, ben = KEYS[:2]
        asking, asked = trio.open_memory_channel[str](10)
        tables = list[Table]()

        def show(room: LobbyView) -> None:
            for nickname in room.asking:
                asking.send_nowait(nickname)

        nursery.start_soon(
            partial(
                host, anna, "anna", "friday", PARAMS, 2, HERE, on_change=show, save=tables.append,
                next_let_in=asked.receive, bluetooth=partial(BleLinks, first, credentials_of(anna)),
            )
        )  # fmt: skip
        found: tuple[DiscoveredTable, ...] = ()
        while not found:
            found = await scan_tables(second)
        (table,) = found
        assert (table.name, table.member) == ("friday", "anna")
        far = msgspec.structs.replace(table.invite, addresses=("127.0.0.1:1",))
        near = partial(BleLinks, second, credentials_of(ben))
        await join(
            ben, "ben", format_invite(far), (),
            on_change=lambda _: None, save=tables.append, bluetooth=near,
        )  # fmt: skip
        assert tables[0] == tables[1]


@pytest.mark.slow
@own_bus
@own_network
async def test_two_people_in_a_hut_without_any_network_play(tmp_path: Path) -> None:
    with ExitStack() as stack:
        async with computers(0) as (air, _, nursery):
            buses = list[str]()
            for index, name in enumerate(("first", "second")):
                (tmp_path / name).mkdir()
                buses.append(stack.enter_context(system_bus(tmp_path / name)))
                device = await air.thread.call(air.device(index))
                nursery.start_soon(air.thread.call, BluezDaemon(device).serve(buses[index]))
            await trio.to_thread.run_sync(partial(in_a_hut, tmp_path, *buses))


def in_a_hut(folder: Path, first: str, second: str) -> None:
    terms = "--name", "friday", "--seats", "2"
    anna = Person(folder, "anna", "host", *terms, "--bluetooth", bluetooth=first)
    anna.reads("1 of 2 seats taken: anna")
    ben = Person(folder, "ben", "join", "--bluetooth", bluetooth=second)
    ben.reads("1  friday, where anna sits")
    ben.types("1")
    anna.reads("type `admit ben`")
    anna.types("admit ben")
    for person in (anna, ben):
        person.reads("friday: at the table")
        person.types("sit")
    anna.reads("ben takes a seat")
    ben.reads("anna takes a seat")
    for person in (anna, ben):
        person.types("quit")
        assert person.process.wait(60) == 0


@pytest.mark.slow
async def test_five_members_play_though_two_of_them_are_out_of_range(tmp_path: Path) -> None:
    async with computers(5) as (air, adapters, nursery):
        air.out_of_range = {frozenset({0, 4})}
        # Nobody listens where the others look, as in a hut to which all have come from home.
        table, keys, _ = make_table(5, params=encode_params(TERMS))
        members = [MemberPlace(tmp_path, table, keys, [0] * 5, index) for index in range(5)]
        rules = rules_of(table)
        for member, adapter in zip(members, adapters, strict=True):
            member.neighbours = BleLinks(adapter, credentials_of(member.keys), table.chain_id)
            await nursery.start(member.run)
            strategy = STRATEGIES[CRAPS]["pass"].make(rules, member.index)
            bot = Bot(Control(member.runtime), strategy, rules, pace_seconds=0, patience_seconds=60)
            nursery.start_soon(bot.run, ROLLS)
        for member in members:
            await until(member, lambda view: view.rolls >= ROLLS)
        assert (await all_agree(members))[0].rolls == ROLLS
        roads = [[peer.road for peer in one.runtime.mesh.statistics()] for one in members]
        assert roads[0][4] == roads[4][0] == "relay"
        assert {road for row in roads for road in row} == {"", "bluetooth", "relay"}
