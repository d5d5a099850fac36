"""The live socket of a real node's guest server, in the test process."""

import math
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import trio
from msgspec.structs import replace
from trio.testing import MockClock, wait_all_tasks_blocked

from netsim.tiers.node.live_protocol import RefusedError
from node.errors import OperatorError
from node.game.craps.bets import CrapsBet
from node.game.craps.board import POINT
from node.game.operations import PlaceBet, Roll, SetPaused, Sit, TakeDown
from node.group.admission.credentials import pass_digest
from node.group.admission.policy import PHONE_REQUEST_MS
from node.lifecycle.node import NodeOptions
from node.replica.mempool import AnyOperation, sign_action
from node.results.inspection import open_store
from node.storage.keystore import Keys
from node.web.api.live import HELLO_SECONDS
from node.web.api.requests import GetOdds, GetRoll, OddsReply, _odds_of
from node.web.api.visitor import Visitor
from node.web.http.budget import Client, Part
from node.web.http.channel import SOCKET_BYTES
from node.web.http.websocket import PING_SECONDS
from node.web.state.feed import BET_BYTES, Viewer
from node.web.state.messages import Hello
from node.web.state.patches import Json
from tests.harness import raw_socket as raw
from tests.node.game.real_games import MATCH
from tests.node.nodes import until
from tests.node.web.guest_host import GuestHost, hosting_lobby, hosting_table
from transport.base import parse_address

GUS = Keys(b"g" * 32)


@pytest.fixture
async def host(tmp_path: Path) -> AsyncIterator[GuestHost]:
    async with hosting_table(tmp_path) as host:
        yield host


def action(host: GuestHost, seq: int) -> Json:
    operations = Sit(0), PlaceBet(0, CrapsBet.FIELD, 0, 5)
    signed = sign_action(GUS.identity, host.table.runtime.table.chain_id, 1, seq, operations)
    return {"type": "action", "id": seq, "envelope": signed.envelope}


@pytest.mark.slow
async def test_one_socket_takes_a_phone_from_the_lobby_to_its_bets(tmp_path: Path) -> None:
    async with hosting_lobby(tmp_path) as host, host.socket(GUS) as socket:
        assert (await socket.next("app", "table"))["state"]["stage"] == "lobby"
        assert "has not started" in (await socket.call("seat_proof", chain=""))["error"]
        await socket.call("join", invite=host.invite, **await host.join_fields(GUS, "Gus"))
        await host.start_game()
        assert (await socket.next("join"))["result"]["status"] == "moved"
        await socket.call("join", **await host.join_fields(GUS, "Gus"))
        assert (await socket.next("join"))["result"]["status"] == "done"
        for seq in 1, 2, 3:
            await socket.live.send(action(host, seq))
        replies = [await socket.next("reply", "error") for _ in range(3)]
        assert {reply["id"] for reply in replies if reply["result"][0]["proof"]} == {1, 2, 3}
        while (await socket.next_view())["seq"] < 3:
            pass
        assert host.server.budget.pools[Part.SEATS, True].bytes == SOCKET_BYTES + BET_BYTES
        for chain, is_proven in (socket.document["chain"], True), ("00", False):
            assert (
                bool((await socket.call("seat_proof", chain=chain, slot=1))["member"]) == is_proven
            )


@pytest.mark.slow
async def test_socket_counts_toward_a_seat_only_while_its_phone_has_one(host: GuestHost) -> None:
    async with host.socket(GUS) as socket:
        await socket.next("table")
        (session,) = host.server.live.admitted
        parts = [session.client.part]
        await host.join(GUS, "Gus")
        while (await socket.next_view())["me"] < 0:
            pass
        session.wake()
        assert session._push_payer is not None
        parts += session.client.part, session._push_payer.part
        await host.table.member.remove("Gus")
        while not (await socket.next_view())["players"][1]["removed"]:
            pass
        assert [*parts, session.client.part] == [
            Part.STRANGERS,
            Part.SEATS,
            Part.STREAMS,
            Part.KNOWN,
        ]


@pytest.mark.slow
async def test_socket_that_names_no_key_loses_the_share_of_its_lost_seat(host: GuestHost) -> None:
    await host.join(GUS, "Gus")
    proof = GUS.identity.public_key + GUS.sign_link(pass_digest(host.address))
    async with host.socket() as socket:
        await socket.next("table")
        (session,) = host.server.live.admitted
        await socket.live.send({"type": "hello", "pass": proof.hex()})
        await socket.call("seat_proof", chain="")
        parts = [session.client.part]
        await host.join(Keys(b"n" * 32), "Gus")  # A new phone restores the seat.
        while len((await socket.next_view())["players"]) < 3:
            pass
        assert [*parts, session.client.part] == [Part.SEATS, Part.KNOWN]


async def test_seats_requests_keep_its_address_known(
    host: GuestHost, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.web.api.live.ADMISSION_SECONDS", 0)
    await host.join(GUS, "Gus")
    async with host.socket(GUS) as socket:
        await socket.next("table")
        host.server.budget._known.clear()
        await socket.call("seat_proof", chain="")
        assert host.server.budget._known


async def test_request_loses_the_share_of_a_removed_seat_before_any_push(host: GuestHost) -> None:
    await host.join(GUS, "Gus")
    async with host.socket(GUS) as socket:
        await socket.next("table")
        (session,) = host.server.live.admitted
        parts = [session.client.part]
        session._stop_watching()
        await host.table.member.remove("Gus")
        await until(lambda: host.table.runtime.replica.final.membership.removed_count > 0)
        await socket.call("seat_proof", chain="")
        assert [*parts, session.client.part] == [Part.SEATS, Part.KNOWN]


async def test_socket_is_admitted_again_until_it_has_a_seat_and_for_each_join(
    host: GuestHost,
) -> None:
    async with host.socket(GUS) as socket:
        await socket.next("table")
        (session,) = host.server.live.admitted
        session._stop_watching()
        await host.join(GUS, "Gus")
        await socket.call("seat_proof", chain="")
        assert session.client.part is Part.SEATS
        visitor = session._visitor
        await socket.call("join", **await host.join_fields(GUS, "Gus"))
        assert session._visitor is not visitor


async def test_action_for_another_table_is_sent_elsewhere(host: GuestHost) -> None:
    await host.join(GUS, "Gus")
    async with host.socket(GUS) as socket:
        await socket.live.send(action(host, 1) | {"chain": "00" * 32})
        assert (await socket.next("reply", "error")).get("code") == "unavailable"


async def test_later_hello_restarts_the_document_for_its_key(host: GuestHost) -> None:
    await host.join(GUS, "Gus")
    async with host.socket() as socket:
        assert (await socket.next_view())["me"] == -1
        await socket.live.send({"type": "hello", "key": (key := GUS.identity.public_key.hex())})
        while not (message := await socket.next("table")).get("reset"):
            pass
        assert (message["key"], socket.document["seat"]["view"]["me"]) == (key, 1)
        assert [*host.feed._watchers] == [GUS.identity.public_key]


@pytest.mark.parametrize(
    ("part", "proves_seat"),
    [(Part.KNOWN, True), (Part.KNOWN, False), (Part.SEATS, True), (Part.STRANGERS, True)],
)
async def test_first_state_goes_ahead_only_for_a_seat_that_reconnects_from_its_address(
    host: GuestHost, part: Part, proves_seat: bool
) -> None:
    await host.join(GUS, "Gus")
    proof = GUS.identity.public_key + GUS.sign_link(pass_digest(host.address))
    async with host.socket(GUS) as socket:
        await socket.next("table")
        (session,) = host.server.live.admitted
        await until(lambda: session._push_payer is None)
        session.channel.ticket.payer = Client(part, session.client.name)
        payer = Client(part if part is Part.KNOWN else Part.STREAMS, session.client.name)
        was_passed = []
        host.server.budget.submit(payer, lambda: was_passed.append(session._push_payer is None))
        await session._greet(Hello(seat_pass=proof.hex() if proves_seat else ""))
        assert session._push_payer == payer
        await until(lambda: bool(was_passed))
        assert was_passed == [part is Part.KNOWN and proves_seat]


@pytest.mark.skipif(sys.platform == "win32", reason="an open file cannot be renamed")
async def test_only_the_owner_learns_the_path_of_a_store_that_is_missing(
    host: GuestHost,
) -> None:
    table_dir = host.table.player.data_dir.table_dir(host.table.runtime.table.chain_id)
    with open_store(table_dir) as opened:
        store = opened.path
    async with host.socket() as socket:
        await socket.next("table")
        (session,) = host.server.live.admitted
        guest = session._visitor
        owner = Visitor(**{name: getattr(guest, name) for name in Visitor.__struct_fields__})
        moved = store.rename(store.with_suffix(".moved"))
        for caller in owner, guest:
            with pytest.raises(OperatorError) as refusal:
                await GetRoll(1).handle(caller)
            assert (str(store.parent) in str(refusal.value)) == (caller is owner)
        moved.replace(store)


async def test_odds_are_those_of_the_match(tmp_path: Path) -> None:
    async with hosting_lobby(tmp_path, params=MATCH) as host:
        await host.start_game()
        async with host.socket() as socket:
            await socket.next("table")
            (session,) = host.server.live.admitted
            with host.server.budget.ticket(session.client):
                assert (await GetOdds("buy 4").handle(session._visitor)).edge_percent == "0.00"
                with pytest.raises(OperatorError, match="unknown bet"):
                    await GetOdds("place 6").handle(session._visitor)


async def test_odds_are_computed_only_in_turns_and_resume_for_the_next_caller(
    tmp_path: Path, mock_clock: MockClock
) -> None:
    mock_clock.rate = 1
    _odds_of.cache_clear()
    async with hosting_table(tmp_path) as host, host.socket() as socket:
        await socket.next("table")
        (session,) = host.server.live.admitted
        budget, replies = host.server.budget, []

        async def ask() -> None:
            with budget.ticket(session.client):
                replies.append(await GetOdds("pass").handle(session._visitor))

        budget._spent_until = trio.current_time() + 20
        async with trio.open_nursery() as nursery:
            nursery.start_soon(ask)
            await wait_all_tasks_blocked(0.1)
            nursery.cancel_scope.cancel()
        assert not replies
        mock_clock.jump(20)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(ask)
            nursery.start_soon(ask)
        assert replies == [OddsReply("pass", "1.41", "49.29")] * 2


@pytest.mark.slow
@pytest.mark.parametrize("closes", [True, False])
async def test_join_request_lasts_as_long_as_its_socket_answers(
    tmp_path: Path, mock_clock: MockClock, *, closes: bool
) -> None:
    mock_clock.rate = 1
    async with hosting_lobby(tmp_path, seconds=1_000) as host:
        await host.start_game()
        async with host.socket() as socket:
            await socket.call("join", **await host.join_fields(GUS, "Gus"))
            mock_clock.rate, mock_clock.autojump_threshold = 0, 0.005
            with trio.move_on_after(2 * PING_SECONDS + 1.5 * PHONE_REQUEST_MS / 1_000):
                await socket.next()  # It answers pings only while it reads.
            assert host.table.view().join_requests
            if closes:
                socket.live.close()
            while host.table.view().join_requests:  # noqa: ASYNC110  # no event
                await trio.sleep(1)
            mock_clock.rate, mock_clock.autojump_threshold = 1, math.inf
            kept = host.server.live.admitted, host.server.live.applicants, host.feed._watchers
            assert [*map(bool, kept)] == [not closes] * 3


@pytest.mark.parametrize(
    ("name", "withdraw", "names"),
    [("Gus", True, []), ("Gustav", False, ["Gustav"]), ("Gus", False, ["Gus"])],
)
async def test_abandoned_socket_does_not_undo_its_phones_later_join_request(
    host: GuestHost, name: str, names: list[str], *, withdraw: bool
) -> None:
    async with host.socket() as abandoned:
        await abandoned.call("join", **await host.join_fields(GUS, "Gus"))
        (session,) = host.server.live.applicants
        await host.ask(GUS, name, withdraw=withdraw)
        session._renew()
        assert [each.name for each in host.table.driver.requests.pending()] == names
        assert (session in host.server.live.applicants) == (names == ["Gus"])


async def test_failed_request_leaves_the_socket_open(
    host: GuestHost, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.web.api.live.REQUESTS_MAX", 1)
    monkeypatch.setattr("node.runtime.guest_actions.GAP_TIMEOUT_SECONDS", 60)
    await host.join(GUS, "Gus")
    async with host.socket() as socket:
        codes = [(await socket.call(kind))["code"] for kind in ("nothing", "operations", "action")]
        assert codes == ["not_found", "forbidden", "invalid"]
        await socket.live.send(action(host, 2))
        assert (await socket.call("seat_proof", chain=""))["code"] == "rate_limited"


@pytest.mark.parametrize(
    "message", [{}, {"type": "action"}, {"type": "action", "id": 0}, {"type": "hello", "key": 1}]
)
async def test_message_that_cannot_be_answered_ends_the_socket(
    host: GuestHost, message: Json
) -> None:
    async with host.socket() as socket:
        await socket.live.send(message)
        assert (await socket.next("error"))["id"] == 0
        with pytest.raises(RefusedError):
            await socket.live.receive()


async def test_message_with_a_huge_number_is_refused_with_the_limit(host: GuestHost) -> None:
    async with host.socket() as socket:
        await socket.live.send({"type": "seat_proof", "id": 1, "chain": "", "slot": 10**40})
        assert "the limit of 32 digits" in (await socket.next("error"))["error"]


@pytest.mark.parametrize("sent", [b"", raw.request("seat_proof", chain="")], ids=["idle", "asks"])
async def test_socket_without_a_hello_is_shown_nothing_and_is_closed(
    tmp_path: Path, mock_clock: MockClock, sent: bytes
) -> None:
    mock_clock.rate = 1
    async with (
        hosting_lobby(tmp_path, seconds=100) as host,
        await trio.open_tcp_stream(*parse_address(host.address)) as stream,
    ):
        await stream.send_all(raw.handshake(host.address) + sent)
        data = await stream.receive_some()
        mock_clock.jump(0 if sent else HELLO_SECONDS)
        while b"\x88" not in data:
            data += await stream.receive_some()
        assert data.count(b'"type"') == data.count(b"send a `hello`") == bool(sent)


async def test_socket_whose_push_gets_no_turn_still_gets_heartbeats(
    tmp_path: Path, mock_clock: MockClock
) -> None:
    mock_clock.rate = 1
    async with hosting_table(tmp_path) as host, host.socket() as socket:
        await socket.next("table")
        (session,) = host.server.live.admitted
        session.wake()
        host.server.budget.withdraw(session.client, session._push)
        for _ in range(2):
            mock_clock.jump(3)
            assert await socket.next("heartbeat") == {"type": "heartbeat", "timeout_ms": 4_500}


@pytest.mark.slow
async def test_heartbeat_has_the_longer_timeout_only_while_a_hall_has_many_sockets(
    host: GuestHost, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("node.web.api.live.LARGE_CROWD", 1)

    async def wait_for_timeout(ms: int) -> None:
        while (await socket.next("heartbeat"))["timeout_ms"] != ms:
            pass

    async with host.socket() as socket:
        await socket.next("table")
        async with host.socket() as other:
            await other.next("table")
            await trio.sleep(1.5)  # The sockets are counted once a second.
            assert not host.server.budget.is_crowded
            host.server.live.is_hall = True
            await wait_for_timeout(25_000)
        await wait_for_timeout(4_500)


@pytest.mark.slow
async def test_large_crowd_gets_a_pause_with_the_next_heartbeat_but_bets_only_when_stale(
    host: GuestHost, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in "LARGE_CROWD", "RAIL_PLAYERS", "LARGE_BATCH_SECONDS":
        monkeypatch.setattr(f"node.web.state.feed.{name}", 0)
    monkeypatch.setattr("node.web.state.feed.LARGE_STALE_SECONDS", 1_000)
    feed, wakes, bet = host.feed, list[None](), PlaceBet(0, CrapsBet.FIELD, 0, 5)
    feed.watch(Viewer(GUS.identity.public_key), lambda: wakes.append(None))

    async def is_woken_after(*operations: AnyOperation) -> bool:
        wakes.clear()
        await host.table.runtime.submit(operations)
        feed._broadcast_at = 0
        feed._schedule_update()
        await feed._updated.wait()
        return bool(wakes)

    assert await is_woken_after(Sit(0), bet)
    assert not await is_woken_after(bet)
    assert await is_woken_after(SetPaused(1))
    monkeypatch.setattr("node.web.state.feed.LARGE_STALE_SECONDS", 0)
    assert await is_woken_after()


@pytest.mark.slow
async def test_large_crowd_gets_a_changed_bet_to_win_with_the_next_heartbeat(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in "LARGE_CROWD", "RAIL_PLAYERS", "LARGE_BATCH_SECONDS":
        monkeypatch.setattr(f"node.web.state.feed.{name}", 0)
    monkeypatch.setattr("node.web.state.feed.LARGE_STALE_SECONDS", 1_000)
    params = replace(MATCH, hands=1, betting_min_ms=0, betting_max_ms=80_000)
    async with hosting_lobby(tmp_path, params=params) as host:
        await host.start_game()
        feed, runtime, viewer = host.feed, host.table.runtime, Viewer(GUS.identity.public_key)
        await runtime.submit([Sit(0)])
        await host.join(GUS, "Gus")
        while not (point := host.table.view().board[POINT]):
            sides = (PlaceBet(0, kind, 0, 10) for kind in (CrapsBet.PASS, CrapsBet.DONT_PASS))
            await runtime.submit([TakeDown(0, CrapsBet.DONT_PASS, 0), *sides, Roll(0)])
            await until(lambda: host.table.view().betting)
        sit = sign_action(GUS.identity, runtime.table.chain_id, 1, 1, (Sit(0),))
        async with host.socket(GUS) as socket:
            await socket.call("action", envelope=sit.envelope)
        await until(lambda: host.table.view().players[1].seated)
        sent = list[object]()
        feed.watch(viewer, lambda: sent.append(feed.next_message(viewer)))

        async def heartbeat() -> None:
            feed._broadcast_at = 0
            feed._schedule_update()
            await feed._updated.wait()

        await feed.refresh()
        feed.next_message(viewer)
        await heartbeat()
        assert viewer.seat["bet_to_win"]
        for kind in CrapsBet.BUY, CrapsBet.LAY:
            for operation in PlaceBet(0, kind, point, 30), TakeDown(0, kind, point):
                before = viewer.seat["bet_to_win"]
                sent.clear()
                await runtime.submit([operation])
                feed.discard_parts()
                feed.next_message(Viewer(viewer.member))  # Any socket can claim this key.
                await heartbeat()
                was_woken = bool(sent)
                now = (await feed.page_state(viewer.member)).get("bet_to_win")
                assert (viewer.seat["bet_to_win"], was_woken) == (now, now != before)


async def test_seat_is_no_address_from_which_more_phones_can_join(tmp_path: Path) -> None:
    async with hosting_lobby(tmp_path, options=NodeOptions(seats_per_address=1)) as host:
        await host.start_game()
        await host.ask(GUS, "Gus", invite=host.invite)
        await host.wait_for_guest("Gus")
        fields = await host.join_fields(Keys(b"m" * 32), "Mal") | {"invite": host.invite}
        for keys in None, GUS:
            async with host.socket(keys) as socket:
                assert (await socket.call("join", **fields))["held"]
        assert not host.table.driver.requests.pending()
