"""Admission of guests at real nodes: seats, strangers, and more requests than the chain holds."""

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

import pytest
import trio
import trio.testing
from msgspec.structs import replace

from node.admission.guest_admission import REQUEST_SECONDS, UNINVITED_MAX
from node.bots.player import AutoApprover
from node.control.control import Control
from node.control.requests import Decline, SetGuestSeats
from node.errors import OperatorError
from node.game.operations import CreateSession, Sit
from node.game.params import GameParams, JoinRule, encode_params
from node.game.receipts import Receipt, ReceiptCode, describe
from node.replica.effects import SubmissionResult
from node.replica.genesis import NO_INVITE, Join
from node.replica.membership import REQUESTS_PER_VALIDATOR, Admit, Remove, SetLocked
from node.replica.mempool import sign_action
from node.runtime.reporting import table_view
from node.storage.keystore import Keys
from node.storage.table_file import member_of, rules_of, sign_join
from node.terminal.commands import Message, Play, parse_line
from node.views.table import TableView
from tests.node.runtime.test_runtime_table import FullMember, wait_for_agreement
from tests.node.tables import make_table


@asynccontextmanager
async def running(members: list[FullMember]) -> AsyncIterator[trio.Nursery]:
    async with trio.open_nursery() as nursery:
        for member in members:
            await nursery.start(member.run)
        with trio.fail_after(4 * REQUEST_SECONDS):
            yield nursery
        nursery.cancel_scope.cancel()


def make_members(root: Path, size: int, rule: JoinRule = JoinRule.MAJORITY) -> list[FullMember]:
    table, keys, ports = make_table(size, params=encode_params(GameParams(join_rule=rule)))
    return [FullMember(root, table, keys, ports, index) for index in range(size)]


async def ask(
    host: FullMember,
    number: int,
    name: str = "",
    *,
    address: str = "10.0.0.1",
    invited: bool = True,
    seats: int = 16,
    restores: bool = False,
) -> str:
    """Send the join request of the guest with this number, and return the refusal or ""."""
    keys = Keys(bytes([100 + number]) * 32)
    join = Join(NO_INVITE, member_of(keys, name or f"guest {number}"), ())
    envelope = sign_join(keys, host.table.chain_id, join)
    host.runtime.guest_admission.seats = seats
    _, refusal = await host.runtime.guest_admission.receive(
        envelope, address=address, is_invited=invited, restores=restores
    )
    return refusal


def waiting(member: FullMember) -> list[str]:
    return [request.name for request in table_view(member.runtime).join_requests]


def guests(member: FullMember) -> list[str]:
    return [player.name for player in table_view(member.runtime).players if player.guest]


async def approve_first(member: FullMember) -> None:
    (result,) = await member.runtime.submit(
        [Admit(table_view(member.runtime).join_requests[0].join, 10_000, ())]
    )
    assert not result.receipt.code


@pytest.mark.slow
async def test_more_guests_than_the_chain_holds_requests_for_all_join(tmp_path: Path) -> None:
    members = anna, ben = make_members(tmp_path, 2)
    numbers = range(REQUESTS_PER_VALIDATOR + 1)

    async def all_ask() -> None:
        async with trio.open_nursery() as phones:
            for number in numbers:
                phones.start_soon(ask, anna, number)
                await trio.lowlevel.checkpoint()
        await wait_for_agreement(members)

    async with running(members):
        await all_ask()
        first = waiting(ben)
        assert len(first) == REQUESTS_PER_VALIDATOR
        await all_ask()
        assert waiting(ben) == first, "a repeated request must not displace another"
        for _ in numbers:
            await approve_first(ben)
            await wait_for_agreement(members)
            await all_ask()
        assert sorted(guests(anna)) == [f"guest {number}" for number in numbers]


@pytest.mark.slow
async def test_guest_is_told_once_too_many_have_declined_and_can_ask_again(tmp_path: Path) -> None:
    members = anna, ben, carla = make_members(tmp_path, 3)

    async def decline(member: FullMember) -> None:
        join = table_view(member.runtime).join_requests[0].join
        await Control(member.node).call(Decline(join=join))
        assert not waiting(member)

    async with running(members):
        await Control(anna.node).wait_for_view(lambda view: not view.offline)
        await ask(anna, 1, invited=False)
        await decline(anna)
        assert "declined your request" in await ask(anna, 1, invited=False)
        await ask(anna, 1)
        await Control(ben.node).wait_for_view(lambda view: bool(view.join_requests))
        await decline(ben)
        await Control(carla.node).wait_for_view(lambda view: bool(view.join_requests))
        assert not await ask(anna, 1), "two validators can still approve"
        await decline(carla)
        await Control(anna.node).wait_for_view(lambda view: not view.join_requests)
        assert "declined your request" in await ask(anna, 1)
        await ask(anna, 1)
        await Control(ben.node).wait_for_view(lambda view: bool(view.join_requests))
        with pytest.raises(OperatorError, match="no longer waiting"):
            await Control(ben.node).call(Decline(join=bytes(32)))


@pytest.mark.slow
async def test_guests_who_stopped_asking_give_up_their_seats_and_places(
    tmp_path: Path, mock_clock: trio.testing.MockClock
) -> None:
    mock_clock.rate = 1
    members = anna, _ = make_members(tmp_path, 2)
    seats = REQUESTS_PER_VALIDATOR
    async with running(members):
        for number in range(seats):
            assert await ask(anna, number, seats=seats) == ""
        assert "is full" in await ask(anna, 9, seats=seats)
        mock_clock.jump(REQUEST_SECONDS)
        assert await ask(anna, 9, seats=seats) == ""
        assert "guest 9" in waiting(anna)


@pytest.mark.slow
async def test_seats_stay_taken_after_a_restart(tmp_path: Path) -> None:
    members = (anna,) = make_members(tmp_path, 1)
    async with running(members), trio.open_nursery() as phones:
        for number in range(3):
            phones.start_soon(partial(ask, anna, number, seats=2))
    assert len(guests(anna)) == 2
    async with running(members):
        await Control(anna.node).wait_for_view(lambda view: len(view.players) == 3)
        assert "is full" in await ask(anna, 3, seats=2)


@pytest.mark.slow
async def test_strangers_need_the_owner_and_cannot_keep_invited_guests_out(tmp_path: Path) -> None:
    members = (anna,) = make_members(tmp_path, 1)
    stranger = partial(ask, anna, invited=False, seats=3)
    async with running(members) as nursery:
        refusals = [await stranger(number) for number in range(UNINVITED_MAX + 1)]
        assert refusals[:-1] == [""] * UNINVITED_MAX
        assert "scan the QR code" in refusals[-1]
        assert "another player named" in await stranger(20, "Guest 0")
        await stranger(0, "renamed")
        assert waiting(anna) == [f"guest {number}" for number in range(UNINVITED_MAX)]
        nursery.start_soon(AutoApprover(Control(anna.node)).run)
        assert await ask(anna, 21, "guest 1", seats=3) == ""
        assert await ask(anna, 2, seats=3) == ""  # This stranger has scanned the code by now.
        assert guests(anna) == ["guest 1", "guest 2"]
        assert "already uses this name" in await stranger(1)
        await approve_first(anna)
        assert guests(anna) == ["guest 1", "guest 2", "guest 0"]


async def test_address_that_fills_the_waiting_places_loses_all_but_one_to_others(
    tmp_path: Path,
) -> None:
    members = (anna,) = make_members(tmp_path, 1)
    stranger = partial(ask, anna, invited=False)
    others = range(20, 20 + UNINVITED_MAX - 1)
    async with running(members):
        for number in range(UNINVITED_MAX):
            assert await stranger(number) == ""
        for number in others:
            assert await stranger(number, address=f"10.0.0.{number}") == ""
            assert "scan the QR code" in await stranger(UNINVITED_MAX - 1)
        assert "scan the QR code" in await stranger(40, address="10.0.0.40")
        assert waiting(anna) == [f"guest {number}" for number in (0, *others)]


async def test_closed_table_refuses_guests_and_lists_none(tmp_path: Path) -> None:
    members = (anna,) = make_members(tmp_path, 1, JoinRule.CLOSED)
    async with running(members):
        for invited in (True, False):
            assert "closed to new players" in await ask(anna, 0, invited=invited)
        assert waiting(anna) == []


async def test_locked_table_and_a_request_that_is_not_a_guests_are_refused(tmp_path: Path) -> None:
    members = (anna,) = make_members(tmp_path, 1)
    keys = Keys(bytes([100]) * 32)
    join = Join(b"personal invite!", member_of(keys, "Ted"), ())
    async with running(members):
        for envelope in (b"junk", sign_join(keys, anna.table.chain_id, join)):
            with pytest.raises(OperatorError, match="not a valid guest join request"):
                await anna.runtime.guest_admission.receive(
                    envelope, address="", is_invited=True, restores=False
                )
        assert await ask(anna, 1) == ""
        await anna.runtime.submit([SetLocked(1)])
        assert await ask(anna, 1) == "", "a member's repeated request is not a new one"
        assert "locked" in await ask(anna, 2, invited=False)


async def test_request_under_another_name_does_not_make_the_waiting_one_invited(
    tmp_path: Path,
) -> None:
    members = (anna,) = make_members(tmp_path, 1)
    async with running(members):
        await ask(anna, 0, "Gus", invited=False)
        await ask(anna, 0, "Eve")
        assert (waiting(anna), guests(anna)) == (["Gus"], [])


@pytest.mark.slow
async def test_repeated_request_is_approved_only_once(tmp_path: Path) -> None:
    members = anna, _ = make_members(tmp_path, 2)
    submitted = 0
    async with running(members):
        admission = anna.runtime.guest_admission
        submit = admission._submit

        async def count(operations: Sequence[Admit]) -> list[SubmissionResult]:
            nonlocal submitted
            submitted += 1
            return await submit(operations)

        admission._submit = count
        async with trio.open_nursery() as phones:
            for _ in range(2):
                phones.start_soon(ask, anna, 0)
        await ask(anna, 0)
        assert submitted == 1


async def test_node_that_may_not_approve_refuses_guests(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    members = (anna,) = make_members(tmp_path, 1)
    async with running(members):
        membership = anna.runtime.replica.final.membership
        monkeypatch.setattr(membership, "members", (replace(membership.members[0], offence=1),))
        refusal = await ask(anna, 0, invited=False)
        assert refusal == describe(Receipt(ReceiptCode.NOT_A_VALIDATOR))


async def test_guest_can_open_the_first_session_by_sitting_down_but_no_other(
    tmp_path: Path,
) -> None:
    members = (anna,) = make_members(tmp_path, 1)
    async with running(members):
        assert await ask(anna, 0) == ""
        key = Keys(bytes([100]) * 32).identity
        action = sign_action(key, anna.table.chain_id, 1, 1, [Sit(0), CreateSession(1)])
        _, receipts = await anna.runtime.forward(action.envelope)
        assert [receipt.code for receipt in receipts] == [ReceiptCode.DONE, ReceiptCode.GUEST]
        assert len(table_view(anna.runtime).sessions) == 1


def typed(member: FullMember, line: str) -> object:
    return parse_line(line, table_view(member.runtime), rules_of(member.table))


@pytest.mark.slow
async def test_only_people_approve_a_restore_and_it_needs_no_free_seat(tmp_path: Path) -> None:
    members = anna, ben = make_members(tmp_path, 2, JoinRule.ANY_VOTER)
    restore = partial(ask, anna, restores=True, seats=1)
    async with running(members) as nursery:
        for member in members:
            nursery.start_soon(AutoApprover(Control(member.node)).run)
        assert await ask(anna, 0, "Bob") == ""
        await anna.runtime.submit([SetLocked(1)])
        assert "nobody at the table is named Bea" in await restore(1, "Bea")
        assert "only a guest's seat" in await restore(1, table_view(anna.runtime).own.name)
        assert await restore(1, "Bob") == ""
        assert "someone else is asking" in await restore(2, "Bob")
        assert not anna.runtime.replica.final.membership.join_requests
        for approvals, member in enumerate(members):
            await wait_for_agreement(members)
            assert await restore(1, "Bob") == ""
            (request,) = table_view(member.runtime).join_requests
            assert (request.approvals, request.needed) == (approvals, 2)
            refusal, command = typed(member, "admit bob"), typed(member, "restore bob")
            assert isinstance(refusal, Message)
            assert "type `restore Bob`" in refusal.text
            assert isinstance(command, Play)
            await member.runtime.submit(command.operations)
        players = table_view(ben.runtime).players
        assert [(p.name, p.removed) for p in players if p.guest] == [("Bob", True), ("Bob", False)]


async def test_removed_guest_frees_a_seat_and_the_number_of_seats_is_checked(
    tmp_path: Path,
) -> None:
    members = (anna,) = make_members(tmp_path, 1)
    async with running(members):
        with pytest.raises(OperatorError, match="does not host guests"):
            await Control(anna.node).call(SetGuestSeats(2))
        assert await ask(anna, 0, seats=1) == ""
        assert "is full" in await ask(anna, 1, seats=1)
        await anna.runtime.submit([Remove(1)])
        assert await ask(anna, 1, seats=1) == ""
        node = Control(anna.node)
        for seats in (0, 65):
            with pytest.raises(OperatorError, match=f"{seats} guest seats: .* from 1 to 64"):
                await node.call(SetGuestSeats(seats))
        assert (await node.view()).guest_seats == 1
        assert (await node.call(SetGuestSeats(2))).guests == 1
        assert (await node.view()).guest_seats == 2


@pytest.mark.slow
async def test_guests_bet_ends_the_automatic_pause(tmp_path: Path) -> None:
    params = encode_params(GameParams(betting_min_ms=200, betting_max_ms=200))
    table, keys, ports = make_table(1, params=params)
    anna, key = FullMember(tmp_path, table, keys, ports, 0), Keys(bytes([100]) * 32).identity
    async with running([anna]):
        node, seq = Control(anna.node), 0
        assert await ask(anna, 0) == ""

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
