"""Halls and addresses at real nodes: the owners' decisions, and what a join request costs."""

import sys
import tracemalloc
from collections.abc import Callable, Iterable
from functools import cache, partial
from pathlib import Path
from typing import Any

import pytest
import trio
from msgspec.structs import replace

from consensus.encoding import digest, encode
from node.control.requests import DecideAddress, DecideHall, NextGame, RemovePlayer
from node.errors import OperatorError
from node.game.operations import Sit
from node.game.params import decode_params, encode_params
from node.group.admission.addresses import SEATS_PER_ADDRESS
from node.group.admission.policy import Held
from node.group.admission.request_queue import PendingRequest
from node.group.join_requests import WAKES_BURST
from node.group.roles.lobby_host import NewTable
from node.lifecycle.node import NodeOptions
from node.replica.genesis import Join
from node.replica.guest_budget import PARTY_GUESTS_MAX
from node.replica.mempool import sign_action
from node.storage.keystore import Keys
from node.storage.table_file import load_table, member_of, sign_join
from node.terminal.script import run_line
from node.terminal.table_text import member_notices
from tests.node.group.groups import PARAMS, Player, code_of, end_game, party, start, together
from tests.node.group.lobbies import visit

pytestmark = pytest.mark.slow

OFFICE = "2001:db8::/56"
HALL = NewTable(name="Friday", params=encode_params(replace(PARAMS, hall=1)))


@cache
def phone(number: int) -> Keys:
    return Keys(digest("phone", number.to_bytes(4)))


def in_office(number: int) -> str:
    return f"2001:db8:0:{number % 256:x}::{number:x}"


def at_home(number: int) -> str:
    return f"10.0.{number // 256}.{number % 256}"


async def ask(host: Player, number: int, place: Callable[[int], str] = at_home) -> object:
    name, code = f"guest {number}", await code_of(host)
    return await host.ask_as_phone(phone(number), name, code, place(number))


async def seat(host: Player, numbers: Iterable[int], place: Callable[[int], str] = at_home) -> None:
    """Repeat the phones' requests until all are members."""
    waiting = list(numbers)
    while waiting:
        waiting[:64] = [number for number in waiting[:64] if await ask(host, number, place)]
        await trio.sleep(0.1)


async def test_quorum_of_owners_opens_the_hall_for_a_waiting_phone(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann, bob, cy, dee = await group.table("Ann", "Bob", "Cy", "Dee")
        await seat(ann, range(PARTY_GUESTS_MAX))
        assert isinstance(await ask(ann, 99), Held)
        view = await bob.view(lambda view: view.asks_for_hall)
        assert "type `hall open`" in " ".join(member_notices(view))
        await dee.control.call(DecideHall("decline"))
        assert not (await dee.view()).asks_for_hall
        assert "(1 of 3 approvals)" in (await run_line(bob.control, "hall open")).text
        await cy.control.call(DecideHall("approve"))
        view = await ann.view(lambda view: view.motions and len(view.motions[0].approvers) == 2)
        assert (view.asks_for_hall, type(await ask(ann, 99))) == (False, Held)
        assert (await run_line(ann.control, "hall open")).text == "The table is a hall."
        await seat(ann, [99])


async def test_host_opens_the_hall_in_its_lobby_and_the_others_agree_again(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann, bob = await group.player("Ann"), await group.player("Bob")
        bob.join(await ann.host())
        await bob.lobby()
        await run_line(bob.control, "ready")
        await bob.lobby(lambda lobby: lobby.agreement.has_agreed)
        outcomes = [type(await ask(ann, number)) for number in range(PARTY_GUESTS_MAX + 1)]
        assert outcomes == [PendingRequest] * PARTY_GUESTS_MAX + [Held]
        await ann.lobby(lambda lobby: lobby.asks_for_hall)
        await run_line(ann.control, "hall open")
        lobby = await bob.lobby(lambda lobby: decode_params(lobby.params).hall)
        assert not lobby.agreement.has_agreed
        await start(ann, bob)
        await seat(ann, range(PARTY_GUESTS_MAX + 1))


async def test_hall_is_refused_by_a_lobby_or_table_that_has_ended(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann = await group.player("Ann")
        await ann.host()
        lobby = await ann.node.driver()
        await start(ann)
        with pytest.raises(OperatorError, match="has just started"):
            await lobby.requests.decide_hall(approves=True)
        await end_game(ann)
        with pytest.raises(OperatorError, match="game is over"):
            await ann.control.call(DecideHall("approve"))


async def test_table_without_requests_submits_no_approvals(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        (ann,) = await group.table("Ann")
        assert not await (await ann.node.at_table()).member._approvals.submit_batch()


async def test_address_has_its_seats_once_for_all_games_and_restarts(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann, bob = await group.table("Ann", "Bob")
        office = range(SEATS_PER_ADDRESS)
        await seat(ann, office, in_office)
        ended = await end_game(ann, bob)
        await ann.control.call(NextGame("new"))
        await bob.agree()
        await together(ann, bob, after=ended)
        await ann.go_home()
        ann.node.resume(ann.config, load_table(ann.data_dir.require_current().table))
        await together(ann, bob)
        assert isinstance(await ask(ann, 99, in_office), Held)
        await seat(ann, office, in_office)
        view = await ann.view()
        assert f"type `address allow {OFFICE}`" in " ".join(member_notices(view))
        assert "and 17 others" in (await run_line(ann.control, "address")).lines
        await run_line(ann.control, f"address allow {OFFICE}")
        await seat(ann, [99], in_office)
        table = await ann.node.at_table()
        assert table.view(member=phone(0).identity.public_key).addresses == ()
        peer = await visit(group.nursery, table.group.invite(), "Bob")
        await peer.send(secret=table.group.secret)
        assert b"2001:db8" not in encode(await peer.hear(lambda seen: seen.sender.addresses))


async def test_headless_host_can_raise_the_limit_of_an_address(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        ann = await group.player("Ann", options=NodeOptions(seats_per_address=30))
        await ann.host()
        outcomes = [type(await ask(ann, number, in_office)) for number in range(31)]
        assert outcomes == [PendingRequest] * 30 + [Held]
        await ann.control.call(DecideAddress(OFFICE, "blocked"))
        assert [player.name for player in (await ann.lobby()).players] == ["Ann"]


@pytest.mark.slow
async def test_one_click_removes_a_flood_that_is_still_arriving(tmp_path: Path) -> None:
    size = 900
    async with party(tmp_path) as group:
        ann = await group.player("Ann")
        await ann.host(HALL)
        await start(ann)
        await seat(ann, [2_000])
        await seat(ann, [0], in_office)
        await ann.control.call(DecideAddress(OFFICE, "allowed"))
        await seat(ann, range(size), in_office)
        table, code = await ann.node.at_table(), await code_of(ann)
        sit = sign_action(phone(0).identity, table.runtime.table.chain_id, 2, 1, [Sit(0)])
        await table.runtime.forward(sit.envelope)
        assert (await ann.view()).players[2].seated
        for number in range(size, size + 64):
            await ask(ann, number, in_office)
        await table.runtime.members_changed.changed.wait()
        await ann.control.call(DecideAddress(OFFICE, "blocked"))
        view = await ann.view(lambda view: sum(not p.removed for p in view.players) == 2)
        assert not view.players[2].seated
        assert (await code_of(ann) != code, view.removed_names) == (True, ())
        assert "your address" in str(await ask(ann, 3_000, in_office))
        await seat(ann, [2_001])
        assert sum(not player.removed for player in (await ann.view()).players) == 3
        await run_line(ann.control, f"address unblock {OFFICE}")
        assert isinstance(await ask(ann, 3_000, in_office), Held)


async def test_other_computers_agree_to_the_removal_of_an_address_with_one_command(
    tmp_path: Path,
) -> None:
    async with party(tmp_path) as group:
        ann, bob, cy = await group.table("Ann", "Bob", "Cy")
        await seat(ann, range(10), in_office)
        await seat(ann, [99])
        code = await code_of(cy)
        await run_line(ann.control, f"address remove {OFFICE}")
        notice = member_notices(await bob.view(lambda view: view.motions))[-1]
        assert notice.startswith("Ann wants to remove the phones of guest 0, guest 1")
        await run_line(bob.control, notice.split("`")[1])
        view = await cy.view(lambda view: view.players[3].removed)
        assert [p.name for p in view.players if p.guest and not p.removed] == ["guest 99"]
        (await cy.node.driver()).step()
        assert await code_of(cy) != code


async def test_phones_of_a_removed_computer_are_removed_together(tmp_path: Path) -> None:
    async with party(tmp_path) as group:
        *honest, eve = await group.table("Ann", "Bob", "Cy", "Eve")
        ann, bob, _ = honest
        await seat(eve, range(5))
        await seat(bob, [98, 99])
        assert (await ann.view(lambda view: len(view.players) == 11)).addresses == ()
        for player in honest:
            await player.control.call(RemovePlayer("Eve"))
        for player in ann, bob:
            view = await player.view(lambda view: view.addresses and len(view.validator_slots) == 3)
            await run_line(player.control, f"address remove {view.addresses[0].address}")
        view = await ann.view(lambda view: view.players[4].removed)
        assert [p.name for p in view.players[4:] if not p.removed] == ["guest 98", "guest 99"]


def cost_of(action: Callable[[], object]) -> tuple[int, int]:
    """Return the lines that `action` executes, and its peak of memory in bytes."""
    lines, previous = 0, sys.gettrace()

    def count(*_: object) -> Any:
        nonlocal lines
        lines += 1
        return count

    sys.settrace(count)
    tracemalloc.start()
    try:
        action()
        return lines, tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
        sys.settrace(previous)


async def costs_of_requests(host: Player) -> dict[str, tuple[int, int]]:
    driver, code = await host.node.driver(), await code_of(host)
    await trio.testing.wait_all_threads_completed()  # `tracemalloc` would count their memory.
    driver.step()
    facts, costs = driver.group.admission_facts(), {}
    assert facts is not None

    def receive(envelope: bytes, secret: bytes) -> None:
        for withdraws in (False, False, True):
            driver.requests.receive_phone(
                envelope, "10.9.9.9", secret, withdraws=withdraws, new_seat=True
            )

    requests = {
        "new key": (5_000, "Zoe", code),
        "repeated": (1, "guest 1", code),
        "taken name": (5_001, "guest", code),
        "uninvited": (5_002, "Eve", b""),
        "refused": (5_003, "Ann", code),
    }
    for kind, (number, name, secret) in requests.items():
        keys = phone(number)
        envelope = sign_join(keys, facts.chain_id, Join(member_of(keys, name), guest=1))

        receive(envelope, secret)  # This fills the caches.
        costs[kind] = cost_of(partial(receive, envelope, secret))
    return costs


@pytest.mark.parametrize("in_lobby", [True, False])
async def test_join_request_costs_no_more_in_a_crowd(tmp_path: Path, in_lobby: bool) -> None:
    async with party(tmp_path) as group:
        ann, costs = await group.player("Ann"), []
        await ann.host(HALL)
        await ann.ask_as_phone(phone(6_000), "guest", await code_of(ann))
        if not in_lobby:
            await start(ann)
        for size in (20, 200):
            for number in range(size):
                await ask(ann, number)
            if not in_lobby:  # The second game has the stacks of the first to look up.
                await seat(ann, range(size))
                ended = await end_game(ann)
                await ann.control.call(NextGame("new"))
                await together(ann, after=ended)
                await seat(ann, range(size))
                await ann.ask_as_phone(phone(6_000), "guest", await code_of(ann))
                await ann.view(lambda view: view.players[-1].name == "guest")
            costs.append(await costs_of_requests(ann))
    for kind, (lines, memory) in costs[1].items():
        assert lines < costs[0][kind][0] + 200, kind
        assert memory < costs[0][kind][1] + 2_000, kind


async def test_phone_that_asks_and_withdraws_causes_few_steps(
    tmp_path: Path, mock_clock: trio.testing.MockClock
) -> None:
    mock_clock.rate = 1
    async with party(tmp_path) as group:
        ann = await group.player("Ann")
        await ann.host()
        driver, keys = await ann.node.driver(), phone(0)
        facts, wakes = driver.group.admission_facts(), 0
        assert facts is not None
        envelope = sign_join(keys, facts.chain_id, Join(member_of(keys, "Eve"), guest=1))
        mock_clock.rate = 0
        for turn in range(10 * WAKES_BURST):
            woken = driver.group.next_wake()
            driver.requests.receive_phone(envelope, "10.0.0.1", b"", withdraws=bool(turn % 2))
            wakes += woken.is_set()
        mock_clock.rate = 1
        assert wakes == WAKES_BURST
