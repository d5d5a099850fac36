"""Phones at real nodes: their seats, their requests, and their first actions."""

from pathlib import Path

import pytest
import trio

from consensus.crypto.signing import key_id
from node import api
from node.control.commands import Play, parse_line
from node.control.control import Control
from node.control.requests import DecideRequest, NextGame, RemovePlayer, ServePhones
from node.errors import OperatorError
from node.game.operations import CreateSession, Sit
from node.game.params import BARRED_MAX
from node.game.receipts import ReceiptCode
from node.group.admission.policy import ARRIVALS_MAX
from node.group.admission.request_queue import PendingRequest
from node.group.presence import Computer, Presence
from node.group.roles.removals import REPORTS_PER_MEMBER
from node.replica.genesis import Join
from node.replica.membership import JOIN_BYTES_MAX, Admit, EndGame, OpenHall, Remove
from node.replica.mempool import sign_action
from node.runtime.reporting import table_view
from node.storage.keystore import Keys
from node.storage.table_file import member_of, rules_of, sign_join
from node.views.table import TableView
from tests.node.group.groups import Player, code_of, end_game, party, start, together
from tests.node.nodes import node_of, runtime_of

pytestmark = pytest.mark.slow


def phone(number: int) -> Keys:
    return Keys(bytes([100 + number]) * 32)


def request_of(host: api.Player, number: int, guest: int = 1) -> bytes:
    join = Join(member_of(phone(number), f"guest {number}"), guest)
    return sign_join(phone(number), runtime_of(host).table.chain_id, join)


async def ask(host: api.Player, envelope: bytes, *, withdraws: bool = False) -> object:
    driver = await node_of(host).driver()
    return driver.requests.receive_phone(envelope, "10.0.0.1", b"", withdraws=withdraws)


async def seat(host: api.Player, number: int) -> None:
    (result,) = await runtime_of(host).submit([Admit(request_of(host, number), 10_000, ())])
    assert not result.receipt.code


async def scan(host: Player, number: int, code: bytes) -> None:
    """Repeat a phone's request, as its page does, until it has a seat."""
    address = f"192.0.2.{number}"
    while outcome := await host.ask_as_phone(phone(number), f"guest {number}", code, address):
        assert isinstance(outcome, PendingRequest), outcome
        await trio.sleep(0.5)


async def test_party_sits_down_at_four_computers_and_carries_its_stacks_without_a_click(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        players = await group.table("Ann", "Bob", "Cy", "Dee")
        ann, count = players[0], ARRIVALS_MAX + 6
        for player in players[1:]:
            await player.control.submit((OpenHall(),))

        async def sit_down() -> None:
            async with trio.open_nursery() as nursery:
                for number in range(count):
                    nursery.start_soon(scan, ann, number, await code_of(ann))
            for player in players:
                await player.view(lambda view: len(view.players) == 4 + count)

        await sit_down()
        for player in players:
            assert not any(e.guest for e in (await player.node.driver()).group.roster.entries)
        ended = await end_game(*players)
        await ann.control.call(NextGame("new", keep_stacks=True, rules=("buy_in=500",)))
        for player in players[1:]:
            await player.agree()
        await together(*players, after=ended)
        await sit_down()
        facts = (await ann.node.driver()).group.admission_facts()
        assert facts is not None
        assert {member.opening_stack for member in facts.membership.members} == {1_000}


@pytest.mark.parametrize("moves_on", [False, True])
async def test_removal_of_a_phone_ends_the_code_of_every_computer(
    tmp_path: Path, moves_on: bool
) -> None:
    async with party(tmp_path) as group:
        players = await group.table("Ann", "Bob", "Cy", "Dee")
        *others, dee = players
        ann, codes = players[0], [await code_of(player) for player in players]
        await scan(dee, 0, codes[3])
        await scan(dee, 1, codes[3])
        await dee.go_home()
        for player in others:
            await player.view(lambda view: len(view.players) == 6)
            await player.control.call(RemovePlayer("guest 0"))
        if moves_on:
            await others[2].control.submit((EndGame(),))
            ended = await end_game(*others)
            await ann.control.call(NextGame("new"))
            for player in others[1:]:
                await player.agree()
            await together(*others, after=ended)
        dee.join(await ann.link())
        await together(*players)
        await scan(dee, 1, codes[3])  # It had a seat before.
        await scan(ann, 2, await code_of(ann))
        for number, (player, code) in enumerate(zip(players, codes, strict=True), 10):
            await player.view(lambda view: view.players[-1].name == "guest 2")
            await player.ask_as_phone(phone(number), f"guest {number}", code)
        await ann.view(lambda view: [r.uninvited for r in view.join_requests] == [True] * 4)
        new_code = await code_of(dee)
        await dee.go_home()
        dee.join(await ann.link())
        await together(*players)
        await scan(dee, 3, new_code)


@pytest.mark.parametrize("games", [1, 2])
async def test_key_that_has_lost_its_seat_needs_a_click_in_later_games(
    tmp_path: Path, games: int
) -> None:
    async with party(tmp_path) as group:
        (ann,) = await group.table("Ann")
        await scan(ann, 0, await code_of(ann))
        await ann.ask_as_phone(phone(1), "guest 0")
        await ann.approve("guest 0")
        await ann.view(lambda view: view.players[1].removed)
        for _ in range(games):
            ended = await end_game(ann)
            await ann.control.call(NextGame("new", keep_stacks=True))
            await together(ann, after=ended)
        await ann.ask_as_phone(phone(0), "guest 0", await code_of(ann))
        requests = (await ann.node.driver()).requests.pending()
        assert [request.approved for request in requests] == [False]
        await ann.approve("guest 0")
        await scan(ann, 0, b"")


async def report(player: Player, sender: int, removed: bytes) -> bool:
    """Let a member say that it has removed a key id. Return True if that ends the player's code."""
    table, code = await player.node.at_table(), await code_of(player)
    presence = Presence(Computer(member_of(phone(sender), "Member")), removed=(removed,))
    table.group.note_removals(table.member.removals.known([presence], ()))
    return table.group.secret != code


async def test_invented_removals_are_limited_and_silence_no_other_member(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        (ann,) = await group.table("Ann")
        resets = [await report(ann, 1, number.to_bytes(8)) for number in range(BARRED_MAX)]
        assert await report(ann, 2, b"real one")
        assert sum(resets) == REPORTS_PER_MEMBER


@pytest.mark.parametrize("remover", ["table", "player", "member"])
async def test_removal_ends_the_code_although_a_member_has_claimed_it_before(
    tmp_path: Path, remover: str
) -> None:
    async with party(tmp_path) as group:
        (ann,), kid = await group.table("Ann"), key_id(phone(0).identity.public_key)
        driver = await ann.node.driver()
        await scan(ann, 0, await code_of(ann))
        for claim in kid, key_id(bytes.fromhex((await ann.view()).chain) + kid):
            await report(ann, 1, claim)
        code = await code_of(ann)
        if remover == "table":
            await ann.control.submit((Remove(1),))
        elif remover == "player":
            await end_game(ann)
            await ann.control.call(RemovePlayer("guest 0"))
        else:
            await report(ann, 2, kid)
        driver.step()
        assert await code_of(ann) != code


async def test_phone_that_waits_during_a_removal_loses_its_invite(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        (ann,) = await group.table("Ann")
        driver = await ann.node.driver()
        await ann.ask_as_phone(phone(0), "guest 0", await code_of(ann))
        driver.group.note_removals({b"a phone.": True})
        assert [request.uninvited for request in driver.requests.pending()] == [True]


async def test_phone_that_is_sent_out_of_a_lobby_needs_a_click_and_the_others_stay(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        ann, bob = await group.player("Ann"), await group.player("Bob")
        bob.join(await ann.host())
        code = await code_of(ann)
        await bob.lobby()
        for number in (0, 1):
            await ann.ask_as_phone(phone(number), f"guest {number}", code)
        lobby = await ann.lobby(lambda lobby: len(lobby.players) == 4)
        await ann.control.call(DecideRequest(lobby.players[-1].request, "decline"))
        for number in (0, 2):
            await ann.ask_as_phone(phone(number), f"guest {number}", code)
        (await ann.node.driver()).step()
        assert [player.name for player in (await ann.lobby()).players] == ["Ann", "Bob", "guest 0"]
        await start(ann, bob)
        await ann.ask_as_phone(phone(1), "guest 1", code)
        await scan(ann, 0, code)
        assert [request.name for request in (await ann.view()).join_requests] == ["guest 1"]


async def test_only_a_phones_valid_request_waits_and_it_can_be_withdrawn() -> None:
    async with api.host_table("Anna") as anna:
        driver = await node_of(anna).driver()
        driver.group.serve_phones(serves=True)
        for envelope, reason in (
            (b"junk", "not valid"),
            (bytes(JOIN_BYTES_MAX + 1), f"the limit is {JOIN_BYTES_MAX}"),
            (request_of(anna, 0, guest=0), "only a phone can ask here"),
        ):
            assert reason in str(await ask(anna, envelope))
        assert isinstance(await ask(anna, request_of(anna, 0)), PendingRequest)
        assert [request.name for request in driver.requests.pending()] == ["guest 0"]
        assert await ask(anna, request_of(anna, 0), withdraws=True) is None
        assert driver.requests.pending() == ()


async def test_guest_can_open_the_first_session_by_sitting_down_but_no_other() -> None:
    async with api.host_table("Anna") as anna:
        await seat(anna, 0)
        key = phone(0).identity
        action = sign_action(key, runtime_of(anna).table.chain_id, 1, 1, [Sit(0), CreateSession(1)])
        _, receipts = await runtime_of(anna).forward(action.envelope)
        assert [receipt.code for receipt in receipts] == [ReceiptCode.DONE, ReceiptCode.GUEST]
        assert len((await anna.view()).sessions) == 1


async def test_player_can_decline_to_serve_phones_and_undo_that() -> None:
    async with api.host_table("Anna") as anna:
        node, group = Control(node_of(anna)), (await node_of(anna).driver()).group
        with pytest.raises(OperatorError, match="does not host guests"):
            await node.call(ServePhones(serves=True))
        for serves in (False, True):
            await node.call(ServePhones(serves))
            assert group.serves_phones == group.may_open_guest_port == serves


async def test_guests_bet_ends_the_automatic_pause() -> None:
    async with api.host_table("Anna", rules={"betting_min_ms": 200, "betting_max_ms": 200}) as anna:
        table, key = runtime_of(anna).table, phone(0).identity
        seq = 0
        await seat(anna, 0)

        async def play(line: str) -> TableView:
            nonlocal seq
            seq += 1
            command = parse_line(
                line, table_view(runtime_of(anna), member=key.public_key), rules_of(table)
            )
            assert isinstance(command, Play), command
            action = sign_action(key, table.chain_id, 1, seq, command.operations)
            await runtime_of(anna).forward(action.envelope)
            return await anna.view()

        view = await play("sit")
        while not view.paused:  # A bet that is decided early leaves nothing to roll for.
            await play("hard 4 5")
            view = await anna.wait_for(lambda v: v.betting and (v.paused or not v.layout))
        await play("field 5")
        await anna.wait_for(lambda later: later.rolls > view.rolls)
