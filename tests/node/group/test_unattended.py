"""What an unattended server decides by itself (PROTOCOL 15.8), with a real node on loopback."""

import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
import trio

from node.errors import OperatorError
from node.game.operations import SetPaused
from node.game.params import GameParams, encode_params
from node.group.addresses import Addresses
from node.group.auto_start import tap_digest
from node.group.desk import Desk, Held
from node.group.presence import ClusterStatus, Computer, Presence, Terms
from node.group.roster import Entry
from node.group.seating import lobby_status
from node.group.unattended import EMPTY_MS, IDLE_MS, Abandonment, Unattended
from node.lifecycle.node import Hosting, NodeOptions
from node.network.invite import Invite, parse_invite
from node.network.public_url import PublicOptions
from node.replica.guest_budget import PARTY_GUESTS_MAX
from node.replica.membership import EndGame
from node.results.archive import archive_old_games
from node.results.result_store import ResultStore
from node.storage.config import DataDir
from node.storage.keystore import Keys
from node.storage.table_file import member_of
from node.texts import Text
from node.views.lobby import PhoneStart
from tests.harness.ports import free_ports
from tests.node.group.desks import CODE, Clerk, Table, signed
from tests.node.group.groups import party
from tests.node.nodes import until
from tests.node.tables import HOST
from tests.node.web.guest_host import GuestHost, Socket, hosting_lobby

ANN, BEN, CLEO = (Keys(bytes([number]) * 32) for number in range(3))
TERMS = Terms("Saturday", encode_params(GameParams(buy_in=777)), 0)
BETTING_MS = 30_000
SECRET, PUBLIC = b"s" * 32, PublicOptions("https://craps.example.org")


@pytest.mark.parametrize(
    ("has_player", "is_held", "rolls_every_ms", "ends_ms"),
    [
        (False, False, 10_000, EMPTY_MS),
        (True, False, 10**9, IDLE_MS + BETTING_MS),
        (True, False, IDLE_MS, None),
        (False, True, 10**9, None),
    ],
)
def test_game_is_abandoned_without_players_or_without_rolls_unless_its_owner_has_paused_it(
    has_player: bool, is_held: bool, rolls_every_ms: int, ends_ms: int | None
) -> None:
    abandonment = Abandonment(BETTING_MS, 0)

    def is_abandoned(now_ms: int) -> bool:
        rolls = now_ms // rolls_every_ms
        abandonment.observe(rolls, now_ms, has_player=has_player, is_held=is_held)
        return abandonment.is_abandoned(now_ms)

    assert next(filter(is_abandoned, range(0, 3_600_000, 1_000)), None) == ends_ms


@pytest.fixture
def clerk() -> Clerk:
    """The desk of a server."""
    (clerk,) = Table("Server", params=CODE).clerks
    clerk.desk = Desk(addresses=Addresses(limit=0), is_unattended=True)
    return clerk


def test_enrolled_computer_is_seated_without_a_click(clerk: Clerk) -> None:
    assert (clerk.ask("Second"), clerk.table.settle()) == ("", ["Second"])


def test_lobby_refuses_a_namesake_and_holds_a_phone_beyond_the_party(clerk: Clerk) -> None:
    clerk.changes = {"seats": 4}
    assert {clerk.ask(f"p{number}", 1) for number in range(PARTY_GUESTS_MAX)} == {""}
    assert clerk.receive(signed("p0#2", 1)) == Text("join_name_reserved", {"name": "p0"})
    assert clerk.receive(signed("late", 1)) == Held(Text("held_until_next_game"))


@asynccontextmanager
async def server(
    root: Path, games_kept: int = 50, cluster_secret: bytes = b"", **options: Any
) -> AsyncIterator[GuestHost]:
    unattended = Unattended(terms=TERMS, games_kept=games_kept, cluster_secret=cluster_secret)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("node.group.auto_start.COUNTDOWN_MS", 0)
        patch.setattr("node.web.guests.attendance.SILENT_SECONDS", 3_600)  # Nobody reads pings.
        async with hosting_lobby(
            root, options=NodeOptions(unattended=unattended, **options)
        ) as host:
            yield host


async def ask(host: GuestHost, socket: Socket, keys: Keys, name: str, **fields: object) -> Any:
    fields = {"invite": host.invite} | await host.join_fields(keys, name) | fields
    return await socket.call("join", **fields)


async def seat(host: GuestHost, socket: Socket, keys: Keys, name: str) -> None:
    """Ask in the lobby, which then starts, and at the table."""
    if host.node.table is None:
        assert (await ask(host, socket, keys, name))["status"] == "seated"
        await host.server._app.wait_for(lambda app: app.stage == "table")
    await ask(host, socket, keys, name)
    await host.wait_for_guest(name)


async def podium(host: GuestHost) -> PhoneStart:
    place = host.table.place
    await place.stepped.wait_for(lambda _: place.next_game.phone_start)
    assert place.next_game.phone_start is not None
    return place.next_game.phone_start


async def next_game(host: GuestHost) -> None:
    """End the game as its owner, and ask for the next one as a stranger."""
    old = host.table
    await old.runtime.submit((EndGame(),))
    start = await podium(host)
    proof = CLEO.identity.public_key + CLEO.sign_link(tap_digest(start.id))
    assert (await host.call("start", start=start.id, proof=proof))["seconds"] == 0
    await host.node.stage.wait_for(lambda _: host.node.table not in {None, old})


async def test_status_says_what_the_lobby_waits_for(tmp_path: Path) -> None:
    async with server(tmp_path) as host:
        stage = host.node.stage.value
        assert isinstance(stage, Hosting)
        assert lobby_status(stage.lobby).endswith("it starts once a phone has joined")


@pytest.mark.slow
async def test_server_does_not_keep_dialing_its_own_invite(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        player = await group.player("Server", options=NodeOptions(unattended=Unattended()))
        address = f"{HOST}:{free_ports(1)[0]}"
        invite = Invite(bytes(16), player.keys.identity.public_key, bytes(16), (address,))
        player.node.join(player.config, invite)
        assert "names you as the host" in await player.error()


async def test_cluster_listens_only_to_computers_that_prove_its_secret_and_are_not_removed(
    tmp_path: Path,
) -> None:
    async with server(tmp_path, cluster_secret=SECRET, public=PUBLIC) as host:
        await host.start_game()
        place, other = host.table.place, Computer(member_of(BEN, "Second"))
        group, entries = place.group, [Entry.of(other.member)]
        assert group.cluster is not None
        group.set_roster(group.roster.approve(entries))
        enrolled = Presence(other, cluster=(ClusterStatus(group.cluster.proof(other.identity)),))
        assert [*map(place._listens_to, (enrolled, Presence(other)))] == [True, False]
        group.set_roster(group.roster.remove(entries))
        assert [*map(group.enrolls, (enrolled, None))] == [False, False]


async def test_node_of_a_cluster_keeps_the_common_address_and_decides_only_on_addresses(
    tmp_path: Path,
) -> None:
    async with server(tmp_path, cluster_secret=SECRET, public=PUBLIC) as host:
        place = await host.node.place()
        with pytest.raises(OperatorError, match="all nodes of a cluster have one address"):
            place.group.set_public_url("https://other.example.org")
        with pytest.raises(OperatorError, match="no phone has joined from 'Ann'"):
            place.decide_address("Ann", "blocked")
        place.decide_address("192.0.2.7", "blocked")  # Its phones may be at another node.
        assert place.group.desk.addresses.state_of("192.0.2.7") == "blocked"


@pytest.mark.slow
async def test_game_ends_once_its_players_have_left_unless_it_is_paused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def is_running_after_a_while() -> bool:
        stepped = host.table.place.stepped
        for _ in range(2):
            await stepped.changed.wait()
        return not host.table.view().ended

    async with server(tmp_path) as host:
        async with host.socket(ANN) as ann:
            await seat(host, ann, ANN, "Ann")
            await until(lambda: bool(host.table.place.group.connected_phones()))
            monkeypatch.setattr("node.group.unattended.EMPTY_MS", 500)
            assert await is_running_after_a_while()
            await host.table.runtime.submit((SetPaused(1),))
        assert await is_running_after_a_while()
        await host.table.runtime.submit((SetPaused(0),))
        assert (await podium(host)).seconds is None


@pytest.mark.slow
async def test_every_request_that_would_need_the_owner_is_refused_with_its_reason(
    tmp_path: Path,
) -> None:
    async with server(tmp_path / "server") as host, host.socket(ANN) as ann:
        await seat(host, ann, ANN, "Ann")
        async with host.socket(BEN) as ben:
            without_link = await ask(host, ben, BEN, "Ben", invite="")
            restore = await ask(host, ben, BEN, "Ann")
            namesake = await ask(host, ben, BEN, "Ann", new_seat=True)
        assert without_link["text"]["code"] == "needs_current_link"
        assert restore["text"]["code"] == "join_name_reserved"
        assert namesake["taken"] == {"name": "Ann", "free_name": "Ann 2", "may_restore": False}
        async with party(tmp_path) as group:
            dora = await group.player("Dora")
            dora.node.join(dora.config, parse_invite(host.table.place.link))
            assert "seats only phones" in await dora.error()
        assert (host.table.view().join_requests, host.guests) == ((), ["Ann"])


@pytest.mark.slow
async def test_next_game_has_the_servers_terms_and_frees_only_what_departed_phones_held(
    tmp_path: Path,
) -> None:
    async with (
        server(tmp_path, seats_per_address=2) as host,
        host.socket(BEN) as ben,
        host.socket(CLEO) as cleo,
    ):
        group = (await host.node.place()).group
        async with host.socket(ANN) as ann:
            await seat(host, ann, ANN, "Ann")
        await seat(host, ben, BEN, "Ben")
        assert (await ask(host, cleo, CLEO, "Cleo"))["held"][
            "code"
        ] == "held_address_until_next_game"
        await until(
            lambda: {*group.connected_phones()} == {k.identity.public_key for k in (BEN, CLEO)}
        )
        await next_game(host)
        descriptor = host.table.runtime.table.descriptor
        assert (descriptor.name, descriptor.params) == (TERMS.name, TERMS.params)
        await seat(host, cleo, CLEO, "Ann")
        async with host.socket(ANN) as ann:  # Her key counts again, and Ben's still does.
            assert (await ask(host, ann, ANN, "Annie"))["held"]
        await seat(host, ben, BEN, "Ben")
        assert (group.roster.entries, host.table.is_seated) == ((), False)


@pytest.mark.slow
async def test_old_games_move_to_an_archive_that_is_a_data_directory(tmp_path: Path) -> None:
    async with server(tmp_path, games_kept=2) as host:
        async with host.socket(ANN) as ann:
            await seat(host, ann, ANN, "Ann")
        chains = [host.table.runtime.table.chain_id]
        for _ in range(4):
            await next_game(host)
            chains.append(host.table.runtime.table.chain_id)
        data_dir = host.node.data_dir
        kept = [chains[0], *chains[2:]]  # Games without a player do not displace Ann's.
        for directory, expected in (DataDir(data_dir.archive), [chains[1]]), (data_dir, kept):
            stored = await trio.to_thread.run_sync(ResultStore, directory.results, b"")
            assert {held.summary.chain_id for held in stored.all()} == {*expected}
            assert directory.table_ids() == sorted(expected)
        assert host.node.results.labels.choices == tuple(kept)
        assert len(host.node.results.all()) == len(kept)
    await trio.to_thread.run_sync(assert_restored_game_is_archived_again, data_dir, chains[1])
    await trio.to_thread.run_sync(assert_archive_keeps_its_own_copy, data_dir, chains[1])


def assert_restored_game_is_archived_again(data_dir: DataDir, chain_id: bytes) -> None:
    """A backup that never deletes a file has an archived game in both of its places."""
    shutil.copytree(data_dir.archive, data_dir.root, dirs_exist_ok=True)
    results = ResultStore(data_dir.results, b"")
    group, running = results.all()[0].summary.group, results.labels.choices[-1]
    archive_old_games(data_dir, results, group, kept=2, running=running)
    assert chain_id not in data_dir.table_ids()
    assert DataDir(data_dir.archive).table_dir(chain_id).table.exists()
    assert len([*data_dir.archive.glob(f"*/{chain_id.hex()}")]) == 2


def assert_archive_keeps_its_own_copy(data_dir: DataDir, chain_id: bytes) -> None:
    """Archive a result once more, as when another node of the cluster has sent it back."""
    archive = DataDir(data_dir.archive).results
    (archived,) = archive.iterdir()
    shutil.copy(archived, data_dir.results)
    results = ResultStore(data_dir.results, b"")
    archived.write_bytes(b"the first copy")
    results.move_out([chain_id], archive)
    assert archived.read_bytes() == b"the first copy"
    assert not (data_dir.results / archived.name).exists()
