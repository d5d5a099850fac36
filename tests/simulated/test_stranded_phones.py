"""A phone leaves a computer that cannot serve it, and follows the game to its next table."""

from collections.abc import Awaitable, Callable
from unittest.mock import patch

import pytest
import trio

from netsim.model.virtual_sockets import host_at
from netsim.runner.simulate import simulate
from netsim.scenario.parse import parse_scenario
from netsim.tiers.node.party import Party
from netsim.tiers.node.phone import STEADY_SECONDS, MovedError, Phone
from netsim.tiers.node.run import NodeTierRun
from node.control.requests import Submit
from node.game.operations import PlaceBet, Sit
from node.group.next_table.commands import Command
from node.group.next_table.machine import Change
from node.group.next_table.situation import Situation
from node.replica.membership import SetLocked
from transport.base import parse_address

pytestmark = [pytest.mark.extended, pytest.mark.simulation]

LIMIT_SECONDS = 20
PASS_BET = PlaceBet(0, 1, 0, 10)
SCENARIO = """
name = "stranded"
tier = "node"
duration = "200s"
nodes.count = {computers}
table = {{ guests = {guests}, rules = ["hall={hall:d}"] }}
workload = {{ think = "3s", reaction = "3s", buttons = {buttons} }}
"""


class Room:
    """A table at which only the test bets. All phones have scanned the code of computer 0."""

    def __init__(self, run: NodeTierRun) -> None:
        self.run, self.computers = run, run.computers

    @property
    def phones(self) -> list[Phone]:
        return [guest.phone for guest in self.run._guests if guest.phone]

    def servers(self) -> list[int]:
        """Return the computer of each phone that can play."""
        playing = (each for each in self.phones if each.document.get("service") == "playing")
        return [host_at(parse_address(phone.server).host) for phone in playing]

    def have_all_left(self) -> bool:
        return len(self.servers()) == len(self.phones) and 0 not in self.servers()

    def is_ready(self) -> bool:
        return len(self.servers()) == len(self.run._guests) and all(
            phone.view["me"] >= 0 and len(phone.fallbacks) == len(self.computers) - 1
            for phone in self.phones
        )

    def cut_peers(self) -> Callable[[], None]:
        """Cut computer 0 off from the other computers. Return the function that undoes that."""
        links = [pair for n in range(1, len(self.computers)) for pair in ((0, n), (n, 0))]
        self.run._model.block(links)
        return lambda: self.run.network.heal_links(links)

    def halt(self) -> None:
        assert self.computers[0].runtime is not None
        self.computers[0].runtime._halt("a test")

    def suspend(self) -> None:
        """Make computer 0 leave the table as in a move, while its links stay up."""
        member = self.computers[0].member
        assert member is not None
        member._signatures.value = member._signatures.value.leave()
        transition = member.driver.machine.transition

        def never_release(now: Situation, command: Command | None) -> Change | None:
            vars(now).update(signatures_after_release=lambda: now.signatures)
            return transition(now, command)

        vars(member.driver.machine).update(transition=never_release)

    def close_lid(self, seconds: int = 100, index: int = 0) -> None:
        self.computers[index].process.suspend(seconds * 1_000_000)
        self.run._take_offline(index, self.computers[index].process.blocked_until_us)


async def until(condition: Callable[[], object], seconds: float = LIMIT_SECONDS) -> None:
    with trio.fail_after(seconds):
        while not condition():  # noqa: ASYNC110  # The time is simulated.
            await trio.sleep(0.1)


async def think_forever(*_: object) -> None:
    await trio.sleep_forever()


def play(
    script: Callable[[Room], Awaitable[None]],
    computers: int,
    phones: int = 1,
    *,
    is_hall: bool = False,
    continues: bool = False,
) -> None:
    async def direct(run: NodeTierRun) -> None:
        room = Room(run)
        await until(room.is_ready, 40)
        await script(room)
        has_finished.set()

    has_finished = trio.Event()
    text = SCENARIO.format(
        computers=computers,
        guests=[0] * phones,
        hall=is_hall,
        buttons=["continue"] if continues else [],
    )
    with (
        patch.object(NodeTierRun, "_heal_and_check_liveness", direct),
        patch.object(Party, "think", think_forever),
    ):
        outcome, _ = simulate(parse_scenario(text), 1)
    assert (outcome.violations, has_finished.is_set()) == ((), True)


@pytest.mark.parametrize("fault", [Room.cut_peers, Room.halt, Room.suspend])
def test_phone_bets_through_a_fallback_in_time(fault: Callable[[Room], object]) -> None:
    async def script(room: Room) -> None:
        (phone,) = room.phones
        fault(room)
        with trio.fail_after(LIMIT_SECONDS):
            await until(lambda: phone.document["service"] == "cut_off")
            await until(room.have_all_left)
            _, results = await phone.submit([Sit(0), PASS_BET])
        assert not results[1]["refused"]

    play(script, 4)


@pytest.mark.parametrize("fault", [Room.cut_peers, Room.close_lid])
def test_crowd_spreads_over_the_fallbacks_with_one_new_socket_each(
    fault: Callable[[Room], object], monkeypatch: pytest.MonkeyPatch
) -> None:
    async def script(room: Room) -> None:
        await trio.sleep(2)  # The sockets get a crowd's timeout of 25 s.
        sockets = [phone.browser.sockets_ended + 1 for phone in room.phones]
        fault(room)
        await until(room.have_all_left)
        await trio.sleep(10)
        assert len(set(room.servers())) > 1
        assert [phone.browser.sockets_ended for phone in room.phones] == sockets

    monkeypatch.setattr("node.web.api.live.LARGE_CROWD", 0)
    play(script, 4, 5, is_hall=True)


def test_phone_returns_to_its_computer_only_once_that_plays_steadily() -> None:
    async def script(room: Room) -> None:
        heal, member = room.cut_peers(), room.computers[0].member
        await until(room.have_all_left)
        heal()
        await until(lambda: member is not None and member.is_live)
        await trio.sleep(STEADY_SECONDS - 1)
        assert room.have_all_left()
        await until(lambda: room.servers() == [0])

    play(script, 4)


@pytest.mark.parametrize(("computers", "asleep"), [(2, [1]), (2, [0]), (3, [2]), (4, [0, 3])])
def test_tap_counts_within_20_seconds_of_a_closed_lid(computers: int, asleep: list[int]) -> None:
    async def script(room: Room) -> None:
        (phone,) = room.phones
        old = phone.document["chain"]
        await trio.sleep(20)  # A node that has just started first looks for the others.
        for index in asleep:
            room.close_lid(index=index)
        with trio.fail_after(LIMIT_SECONDS):
            await until(lambda: phone.document.get("chain", old) != old)
            _, results = await phone.submit([Sit(0), PASS_BET])
        assert not results[1]["refused"]

    play(script, computers, continues=True)


def test_phone_follows_a_locked_game_and_never_shows_the_table_that_was_left() -> None:
    async def script(room: Room) -> None:
        (phone,) = room.phones
        await phone.submit([Sit(0), PASS_BET])
        await room.computers[0].call(Submit((SetLocked(1),)))
        old, slot = phone.document["chain"], phone.view["me"]
        phone.codes_used.clear()
        room.close_lid(25)
        room.run.party.distract(0, 200)
        with trio.fail_after(LIMIT_SECONDS):
            with pytest.raises(MovedError) as moved:
                await phone.submit([PASS_BET])
            assert moved.value.is_dropped
            assert [bet["stake"] for bet in phone.state["view"]["players"][slot]["bets"]] == [10]
            assert not (await phone.submit([PASS_BET]))[1][0]["refused"]
        assert (phone.view["me"], phone.view["locked"], phone.codes_used) == (slot, True, set())
        sockets = phone.browser.sockets_ended
        await trio.sleep(25)  # Its computer wakes up, and believes that it still has its links.
        assert phone.browser.sockets_ended == sockets
        for computer in room.computers[1:]:
            computer.crash()
        with pytest.raises(trio.TooSlowError):
            await until(lambda: phone.document.get("chain") == old)

    play(script, 3, continues=True)
