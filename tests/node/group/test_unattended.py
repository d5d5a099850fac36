"""What an unattended server decides by itself (PROTOCOL 15.8), with a real node on loopback."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from node.errors import OperatorError
from node.game.game_clock import MINUTE_MS, OVERTIME_MS
from node.game.operations import SetPaused
from node.game.params import GameParams, encode_params
from node.game.session import CROWD_MS_MAX
from node.group.admission.addresses import Addresses
from node.group.admission.credentials import SeatPass, pass_digest
from node.group.admission.policy import Admission, Held
from node.group.autopilot.abandonment import EMPTY_MS, IDLE_MS, ROLLS_PER_HAND, Abandonment
from node.group.autopilot.phone_start import tap_digest
from node.group.autopilot.settings import Unattended
from node.group.presence import ClusterStatus, Computer, Presence, Terms
from node.group.roles.first_table import lobby_status
from node.group.roles.lobby_host import NewTable
from node.group.roster import Entry
from node.lifecycle.node import Hosting, Node, NodeOptions
from node.network.invite import Invite, parse_invite
from node.network.public_url import PublicOptions, parse_proxy
from node.recording.ring_buffer import RING_DIR, RecordingRing
from node.replica.guest_budget import PARTY_GUESTS_MAX
from node.replica.membership import EndGame
from node.storage.app_settings import load_app_settings, update_app_settings
from node.storage.config import DataDir
from node.storage.files import write_file
from node.storage.keystore import Keys
from node.storage.table_file import Table, member_of
from node.texts import Text
from node.views.lobby import PhoneStart
from tests.harness.ports import free_ports, occupy
from tests.node.group.approvers import CODE, Approver, Table as ApproversTable, signed
from tests.node.group.groups import Player, party
from tests.node.nodes import until
from tests.node.processes import read_files
from tests.node.tables import HOST, LOOPBACK_CONFIG
from tests.node.web.guest_host import GuestHost, Socket, hosting_lobby
from transport.base import Address

ANN, BEN, CLEO = (Keys(bytes([number]) * 32) for number in range(3))
TERMS = Terms("Saturday", encode_params(GameParams(buy_in=777)), 0)
BETTING_MS = 30_000
SECRET, PUBLIC = b"s" * 32, PublicOptions("https://craps.example.org")


@pytest.mark.parametrize(
    ("has_player", "is_held", "rolls_every_ms", "length", "ends_ms"),
    [
        (False, False, 10_000, {"hands": 5}, EMPTY_MS),
        (True, False, 10**9, {"hands": 5}, IDLE_MS + BETTING_MS),
        (True, False, IDLE_MS, {"hands": 5}, 60 * MINUTE_MS),
        (True, False, IDLE_MS, {"hands": 10}, 90 * MINUTE_MS),
        (True, False, IDLE_MS, {"minutes": 10}, 40 * MINUTE_MS),
        (True, False, 10_000, {}, IDLE_MS + BETTING_MS),
        (False, True, 10**9, {"hands": 5}, None),
    ],
)
def test_game_is_abandoned_without_players_or_rolls_or_if_drawn_out_unless_its_owner_has_paused_it(
    has_player: bool,
    is_held: bool,
    rolls_every_ms: int,
    length: dict[str, Any],
    ends_ms: int | None,
) -> None:
    abandonment = Abandonment(GameParams(betting_max_ms=BETTING_MS, **length), 0)

    def is_abandoned(now_ms: int) -> bool:
        rolls = now_ms // rolls_every_ms
        abandonment.observe(rolls, now_ms, has_player=has_player, is_held=is_held)
        return abandonment.is_abandoned(now_ms)

    assert next(filter(is_abandoned, range(0, 120 * MINUTE_MS, 1_000)), None) == ends_ms


def test_time_limit_of_a_fast_match_allows_for_the_longer_windows_of_a_crowd() -> None:
    abandonment = Abandonment(GameParams(betting_min_ms=0, betting_max_ms=15_000, hands=10), 0)
    for rolls in range(10 * ROLLS_PER_HAND + OVERTIME_MS // CROWD_MS_MAX):
        abandonment.observe(rolls, rolls * CROWD_MS_MAX, has_player=True, is_held=False)
        assert not abandonment.is_abandoned(rolls * CROWD_MS_MAX)


def test_pause_postpones_the_time_limit_by_its_own_length() -> None:
    abandonment = Abandonment(GameParams(minutes=10), 0)

    def is_abandoned(minute: int) -> bool:
        abandonment.observe(minute, minute * MINUTE_MS, has_player=True, is_held=20 < minute <= 27)
        return abandonment.is_abandoned(minute * MINUTE_MS)

    assert next(filter(is_abandoned, range(120)), None) == 47


@pytest.fixture
def approver() -> Approver:
    """An unattended server."""
    (approver,) = ApproversTable("Server", params=CODE).approvers
    approver.admission = Admission(addresses=Addresses(limit=0), is_unattended=True)
    return approver


def test_enrolled_computer_is_seated_without_a_click(approver: Approver) -> None:
    assert (approver.ask("Second"), approver.table.settle()) == ("", ["Second"])


def test_lobby_refuses_a_namesake_and_holds_a_phone_beyond_the_party(approver: Approver) -> None:
    approver.changes = {"seats": 4}
    assert {approver.ask(f"p{number}", 1) for number in range(PARTY_GUESTS_MAX)} == {""}
    assert approver.receive(signed("p0#2", 1)) == Text("join_name_reserved", {"name": "p0"})
    assert approver.receive(signed("late", 1)) == Held(Text("held_until_next_game"))


@asynccontextmanager
async def server(
    root: Path,
    games_kept: int = 3,
    cluster_secret: bytes = b"",
    guest_port: int = 0,
    **options: Any,
) -> AsyncIterator[GuestHost]:
    unattended = Unattended(
        terms=TERMS, games_kept=games_kept, guest_port=guest_port, cluster_secret=cluster_secret
    )
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("node.group.autopilot.phone_start.COUNTDOWN_MS", 0)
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
    member = host.table.member
    await member.driver.stepped.wait_for(lambda _: member.next_game.phone_start)
    assert member.next_game.phone_start is not None
    return member.next_game.phone_start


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
        driver, other = host.table.driver, Computer(member_of(BEN, "Second"))
        group, entries = driver.group, [Entry.of(other.member)]
        assert group.cluster is not None
        group.set_roster(group.roster.approve(entries))
        enrolled = Presence(other, cluster=(ClusterStatus(group.cluster.proof(other.identity)),))
        assert [*map(group.trusts, (enrolled, Presence(other)))] == [True, False]
        group.set_roster(group.roster.remove(entries))
        assert [*map(group.enrolls, (enrolled, None))] == [False, False]


async def test_node_of_a_cluster_keeps_the_common_address_and_decides_only_on_addresses(
    tmp_path: Path,
) -> None:
    async with server(tmp_path, cluster_secret=SECRET, public=PUBLIC) as host:
        driver = await host.node.driver()
        with pytest.raises(OperatorError, match="all nodes of a cluster have one address"):
            driver.group.set_public_url("https://other.example.org")
        with pytest.raises(OperatorError, match="no phone has joined from 'Ann'"):
            driver.requests.decide_address("Ann", "blocked")
        driver.requests.decide_address("192.0.2.7", "blocked")  # Its phones may be at another node.
        assert driver.group.admission.addresses.state_of("192.0.2.7") == "blocked"


@pytest.mark.slow
async def test_game_ends_once_its_players_have_left_unless_it_is_paused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def is_running_after_a_while() -> bool:
        stepped = host.table.driver.stepped
        for _ in range(2):
            await stepped.changed.wait()
        return not host.table.view().ended

    async with server(tmp_path) as host:
        async with host.socket(ANN) as ann:
            await seat(host, ann, ANN, "Ann")
            await until(lambda: bool(host.table.group.connected_phones()))
            monkeypatch.setattr("node.group.autopilot.abandonment.EMPTY_MS", 500)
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
            dora = Player(tmp_path, group.nursery, "Dora")
            dora.config = replace(dora.config, listen=LOOPBACK_CONFIG.listen)  # as the server
            await dora.start()
            dora.node.join(dora.config, parse_invite(host.table.group.link))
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
        group = (await host.node.driver()).group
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
async def test_old_games_and_their_names_go_but_what_a_person_has_opened_stays(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.group.next_table.situation.ALONE_MS", 0)
    async with server(tmp_path, games_kept=2) as host:
        data_dir = host.node.data_dir
        write_file(archived := tmp_path / "archive" / "old", b"kept", replace=False)
        async with host.socket(ANN) as ann:
            await seat(host, ann, ANN, "Rude Name")
        await next_game(host)
        async with host.socket(BEN) as ben:  # The name is no longer that of Ann's key.
            await seat(host, ben, BEN, "rude name")
        report = await host.table.standings()
        assert [row.name for row in report.history.players] == ["rude name"]
        await next_game(host)
        files = read_files(data_dir.tables_root) | read_files(data_dir.results)
        assert [path for path, content in files.items() if b"Rude Name" in content] == []
        assert len(data_dir.table_ids()) == 2
        opened = host.table.runtime.table
    async with running_at(data_dir, opened, NodeOptions()):
        pass
    files = read_files(data_dir.table_dir(opened.chain_id).root / RING_DIR)
    monkeypatch.setattr(RecordingRing.__init__, "__defaults__", (0, (), bytes))  # No room.
    options = NodeOptions(unattended=Unattended(terms=TERMS, games_kept=1))
    async with running_at(data_dir, None, options) as node:
        last = (await node.at_table()).runtime.table
    assert {*data_dir.table_ids()} == {opened.chain_id, last.chain_id}
    assert read_files(data_dir.table_dir(opened.chain_id).root / RING_DIR) == files != {}
    assert archived.read_bytes() == b"kept"


@asynccontextmanager
async def running_at(
    data_dir: DataDir, table: Table | None, options: NodeOptions
) -> AsyncIterator[Node]:
    """Yield a node that has resumed `table`, or has started a new one alone."""
    node = Node(data_dir, options)
    async with node.running():
        if table is None:
            node.host(LOOPBACK_CONFIG, NewTable(name="Sunday", params=TERMS.params, seats=1))
        else:
            node.resume(LOOPBACK_CONFIG, table)
        await node.stage.wait_for(lambda _: node.table)
        yield node


@pytest.mark.slow
async def test_after_a_reset_the_next_game_is_only_for_phones_with_the_new_link(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.group.admission.policy.PARTY_GUESTS_MAX", 2)
    async with (
        server(tmp_path, seats_per_address=2) as host,
        host.socket(ANN) as ann,
        host.socket(BEN) as ben,
    ):
        await seat(host, ann, ANN, "Ann")
        await seat(host, ben, BEN, "Ben")
        group, old = host.table.group, host.invite
        group.set_roster(group.roster.approve([Entry(BEN.identity.public_key, "Ben", 1)]))
        await until(lambda: len(group.connected_phones()) == 2)
        group.reset_links()
        await next_game(host)
        for socket, keys, name in (ann, ANN, "Ann"), (ben, BEN, "Ben"):
            reply = await ask(host, socket, keys, name, invite=old)
            assert reply["text"]["code"] == "needs_current_link"
            seat_pass = SeatPass(keys.identity.public_key, keys.sign_link(pass_digest("")), "")
            assert not group.admission.admits_outsider(
                group.admission_facts(), group.roster, group.codes(), b"", seat_pass
            )
        async with host.socket(CLEO) as cleo:
            assert not (await ask(host, cleo, CLEO, "Cleo"))["held"]
            await host.wait_for_guest("Cleo")
        await seat(host, ann, ANN, "Ann")


@pytest.mark.slow
async def test_restart_does_not_give_phones_with_an_old_link_their_places_back(
    tmp_path: Path,
) -> None:
    async with server(tmp_path) as host, host.socket(ANN) as ann:
        await seat(host, ann, ANN, "Ann")
        host.table.group.reset_links()
        data_dir, table = host.node.data_dir, host.table.runtime.table
    async with running_at(data_dir, table, NodeOptions(unattended=Unattended(terms=TERMS))) as node:
        driver, key = await node.driver(), ANN.identity.public_key
        driver.group.connected_phones = lambda: (key,)
        assert key in driver.group.admission.addresses
        opened = await node.at_table()
        driver.group.enter(opened.member, None, None, opened.runtime)  # As for the next game.
        assert key not in driver.group.admission.addresses


def test_reset_in_the_lobby_ends_the_invites_of_its_phones(approver: Approver) -> None:
    approver.changes = {"seats": 4}
    assert approver.ask("Pia", 1) == ""
    approver.admission.retire_code(approver.facts)
    (request,) = approver.admission.waiting
    assert not approver.admission.approves_unasked(approver.facts, request)


@pytest.mark.parametrize(
    ("public", "hosts"),
    [
        (PUBLIC, {"127.0.0.1", "::1"}),
        (replace(PUBLIC, proxies=(parse_proxy("10.0.0.100"),)), {"0.0.0.0", "::"}),
    ],
)
async def test_public_server_listens_beyond_loopback_only_for_a_trusted_proxy(
    tmp_path: Path, public: PublicOptions, hosts: set[str]
) -> None:
    async with server(tmp_path, guest_port=free_ports(1)[0], public=public) as host:
        await host.server.open()
        bound = {listener.socket.getsockname()[0] for listener in host.server._listeners}
        assert hosts - {"::", "::1"} <= bound <= hosts  # This machine may have no IPv6.
        assert public.proxies or host.server.address.value.startswith("127.0.0.1:")


async def test_server_takes_only_its_own_port(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    busy, free = free_ports(2)
    monkeypatch.setattr("node.web.guests.server.PORTS", (busy, free))
    monkeypatch.setattr("node.web.guests.server.ADDRESS_POLL_SECONDS", 1)
    monkeypatch.setattr("node.web.guests.server.PORT_WAIT_SECONDS", 1)
    async with await occupy(Address("0.0.0.0", busy)):
        async with server(tmp_path / "first", public=PUBLIC) as host:
            update_app_settings(host.node.data_dir, guest_port=0)  # As at a first start.
            with pytest.raises(OperatorError, match=f"port {busy}, .* is in use") as refusal:
                await host.server.open()
            assert "--guest-port" in refusal.value.terminal_text
            assert load_app_settings(host.node.data_dir).guest_port == 0
        async with server(tmp_path / "second", guest_port=free, public=PUBLIC) as host:
            await host.server.open()
            assert load_app_settings(host.node.data_dir).guest_port == free
