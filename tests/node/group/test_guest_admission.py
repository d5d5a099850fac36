"""Phones at real nodes: their seats, their requests, and their first actions."""

from pathlib import Path

import pytest

from node.control.commands import Play, parse_line
from node.control.control import Control
from node.control.requests import DecideRequest, RemovePlayer, SetGuestSeats
from node.errors import OperatorError
from node.game.operations import CreateSession, Sit
from node.game.params import GameParams, encode_params
from node.game.receipts import ReceiptCode
from node.group.desk import DeskRequest
from node.replica.genesis import Join
from node.replica.membership import JOIN_BYTES_MAX, REQUESTS_PER_VALIDATOR, Admit
from node.replica.mempool import sign_action
from node.runtime.reporting import table_view
from node.storage.keystore import Keys
from node.storage.table_file import member_of, rules_of, sign_join
from node.views.table import TableView
from tests.node.group.groups import party
from tests.node.runtime.test_runtime_table import FullMember, running_full_members, started
from tests.node.tables import make_table

pytestmark = pytest.mark.slow


def phone(number: int) -> Keys:
    return Keys(bytes([100 + number]) * 32)


def request_of(host: FullMember, number: int, guest: int = 1) -> bytes:
    join = Join(member_of(phone(number), f"guest {number}"), guest)
    return sign_join(phone(number), host.table.chain_id, join)


async def ask(
    host: FullMember, envelope: bytes, *, withdraws: bool = False
) -> DeskRequest | str | None:
    place = await host.node.place()
    return place.reception.receive_phone(
        envelope, "10.0.0.1", place.group.secret, withdraws=withdraws
    )


async def seat(host: FullMember, number: int) -> None:
    (result,) = await host.runtime.submit([Admit(request_of(host, number), 10_000, ())])
    assert not result.receipt.code


async def test_more_phones_than_the_chain_holds_requests_for_need_one_tap_each(
    tmp_path: Path,
) -> None:
    count = 2 * REQUESTS_PER_VALIDATOR + 1
    async with party(tmp_path) as group:
        ann, bob, cy = await group.table("Ann", "Bob", "Cy")
        for number in range(count):
            secret = (await ann.node.place()).group.secret
            await ann.ask_as_phone(phone(number), f"guest {number}", secret)
        view = await bob.view(lambda view: len(view.join_requests) == count)
        for request in view.join_requests:
            await bob.control.call(DecideRequest(request.id, "approve"))
        await cy.view(lambda view: len(view.players) == 3 + count)


async def test_only_a_phones_valid_request_waits_and_it_can_be_withdrawn(tmp_path: Path) -> None:
    async with running_full_members(tmp_path, 1) as ((anna,), _):
        place = await anna.node.place()
        place.group.set_guest_seats(1)
        for envelope, reason in (
            (b"junk", "not valid"),
            (bytes(JOIN_BYTES_MAX + 1), f"the limit is {JOIN_BYTES_MAX}"),
            (request_of(anna, 0, guest=0), "only a phone can ask here"),
        ):
            assert reason in str(await ask(anna, envelope))
        assert isinstance(await ask(anna, request_of(anna, 0)), DeskRequest)
        assert [request.name for request in place.reception.join_requests()] == ["guest 0"]
        assert await ask(anna, request_of(anna, 0), withdraws=True) is None
        assert place.reception.join_requests() == ()


async def test_guest_can_open_the_first_session_by_sitting_down_but_no_other(
    tmp_path: Path,
) -> None:
    async with running_full_members(tmp_path, 1) as ((anna,), _):
        await seat(anna, 0)
        key = phone(0).identity
        action = sign_action(key, anna.table.chain_id, 1, 1, [Sit(0), CreateSession(1)])
        _, receipts = await anna.runtime.forward(action.envelope)
        assert [receipt.code for receipt in receipts] == [ReceiptCode.DONE, ReceiptCode.GUEST]
        assert len(table_view(anna.runtime).sessions) == 1


async def test_removed_guest_frees_a_seat_and_the_number_of_seats_is_checked(
    tmp_path: Path,
) -> None:
    async with running_full_members(tmp_path, 1) as ((anna,), _):
        with pytest.raises(OperatorError, match="does not host guests"):
            await Control(anna.node).call(SetGuestSeats(2))
        (await anna.node.place()).group.set_guest_seats(1)
        await seat(anna, 0)
        assert "is full" in str(await ask(anna, request_of(anna, 1)))
        await Control(anna.node).call(RemovePlayer("guest 0"))
        assert isinstance(await ask(anna, request_of(anna, 1)), DeskRequest)
        await seat(anna, 1)
        node = Control(anna.node)
        for seats in (-1, 65):
            with pytest.raises(OperatorError, match=f"{seats} guest seats: .* from 0 to 64"):
                await node.call(SetGuestSeats(seats))
        assert (await node.view()).guest_seats == 1
        assert (await node.call(SetGuestSeats(2))).guests == 1
        assert (await node.view()).guest_seats == 2


async def test_guests_bet_ends_the_automatic_pause(tmp_path: Path) -> None:
    params = encode_params(GameParams(betting_min_ms=200, betting_max_ms=200))
    table, keys, ports = make_table(1, params=params)
    anna, key = FullMember(tmp_path, table, keys, ports, 0), phone(0).identity
    async with started([anna], None):
        node, seq = Control(anna.node), 0
        await seat(anna, 0)

        async def play(line: str) -> TableView:
            nonlocal seq
            seq += 1
            command = parse_line(
                line, table_view(anna.runtime, member=key.public_key), rules_of(table)
            )
            assert isinstance(command, Play), command
            action = sign_action(key, table.chain_id, 1, seq, command.operations)
            await anna.runtime.forward(action.envelope)
            return await node.view()

        view = await play("sit")
        while not view.paused:  # A bet that is decided early leaves nothing to roll for.
            await play("hard 4 5")
            view = await node.wait_for_view(lambda v: v.betting and (v.paused or not v.layout))
        await play("field 5")
        await node.wait_for_view(lambda later: later.rolls > view.rolls)
