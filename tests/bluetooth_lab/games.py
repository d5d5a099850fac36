"""Real `bitcraps` processes play over real Bluetooth stacks, without any IP network.

A player types each command once, unless the program asks for it again.
"""

from itertools import product

import pytest
import trio

from tests.bluetooth_lab.conftest import OpenRoom
from tests.bluetooth_lab.room import Player, Room
from tests.node.processes import UNTIMED_OPTIONS
from tests.transport.ble.virtual_radio import find_objects, set_adapter

pytestmark = pytest.mark.process

INTERRUPTION_SECONDS = 10


async def ask_to_join(player: Player, table: str) -> None:
    player.run("join", "--nickname", player.name)
    await player.expect(rf"1  {table}, with \w+")
    player.type("1")


async def sit(player: Player, witness: Player) -> None:
    player.type("sit")
    await player.expect("you take a seat")
    await witness.expect(f"{player.name} takes a seat")


async def start_table(table: str, host: Player, *others: Player) -> None:
    """Open a lobby that the others find by scanning, and seat everyone at its table."""
    seats = 1 + len(others)
    options = "--nickname", host.name, "--name", table, "--seats", str(seats)
    host.run("host", *options, *UNTIMED_OPTIONS)
    await host.expect("seats taken")
    for other in others:
        await ask_to_join(other, table)
        await host.expect(f"admit {other.name}")
        host.type(f"admit {other.name}")
    for other in others:
        await other.expect(f"{seats} of {seats} seats taken")
        other.type("ready")
    for player in (host, *others):
        await player.expect(f"{table}: at the table")
    await sit(host, others[0])
    for other in others:
        await sit(other, host)


async def roll(number: int, *players: Player) -> None:
    """Bet and roll, and check that everyone sees the same dice for roll `number` of the table."""
    dice = set[str]()

    async def shoot(player: Player) -> None:
        """Try to roll, which the table refuses unless the player is the shooter."""
        player.type("roll")
        while not (seen := await player.expect(rf" {number}  (\d \d)  = \d+|roll again"))[1]:
            await trio.sleep(2)
            player.type("roll")
        dice.add(seen[1])

    for player in players:
        player.type("pass 10\nfield 10")
    for player in players:
        await player.expect("you bet field 10")
    async with trio.open_nursery() as nursery:
        for player in players:
            nursery.start_soon(shoot, player)
    assert len(dice) == 1


async def play_again(first: Player, *others: Player) -> None:
    """End the game, and move everyone to the group's next table."""
    players = first, *others
    for player in players[: len(players) // 2 + 1]:
        player.type("end game")
    for player in players:
        await player.expect("Game over")
    first.type("new game")
    for other in others:
        await other.expect(f"{first.name}.* a new game")
        other.type("continue")
    for player in players:
        await player.expect("at the table")
        await player.expect("you take a seat")


async def test_four_computers_find_each_other_play_and_play_again(open_room: OpenRoom) -> None:
    async with open_room(4) as room:
        await start_table("friday", *room.players)
        for number in (1, 2, 3):
            await roll(number, *room.players)
        await play_again(*room.players)
        await roll(1, *room.players)


async def test_same_computers_start_another_group_with_another_host(open_room: OpenRoom) -> None:
    """The host's adapter is discoverable, and stays so however its node ends."""
    async with open_room(2) as room:
        anna, ben = room.players
        for bus in room.buses:
            await set_adapter(bus, "Discoverable", value=True)
        await start_table("friday", anna, ben)
        await roll(1, anna, ben)
        anna.process.terminate()
        ben.process.kill()
        for player, bus in zip(room.players, room.buses, strict=True):
            await player.wait_for_exit()
            assert await find_objects(bus, "Discoverable")
            # Otherwise `join` would return to the unfinished table, instead of scanning.
            (room.directory / player.name).rename(room.directory / f"{player.name}-on-friday")
        await start_table("sunday", ben, anna)
        await roll(1, anna, ben)


async def test_far_end_of_a_line_joins_through_its_neighbor_and_plays(open_room: OpenRoom) -> None:
    async with open_room(3) as room:
        anna, ben, carla = room.players
        room.separate(0, 2)
        await start_table("friday", anna, ben)
        await ask_to_join(carla, "friday")
        for member in (ben, anna):
            await member.expect("carla wants to join")
            member.type("admit carla")
        await carla.expect("friday: at the table")
        await carla.expect("You have not approved 2 computers: anna and ben")
        carla.type("approve")
        await sit(carla, anna)
        for number in (1, 2):
            await roll(number, anna, ben, carla)


async def interrupt(room: Room, index: int, interruption: str) -> None:
    player, bus = room.players[index], room.buses[index]
    room.note(f"{player.name} is interrupted: {interruption}")
    match interruption:
        case "out of range":
            room.separate(0, 1)
            await trio.sleep(INTERRUPTION_SECONDS)
            room.reunite()
        case "adapter off":
            await set_adapter(bus, "Powered", value=False)
            await trio.sleep(INTERRUPTION_SECONDS)
            await set_adapter(bus, "Powered", value=True)
        case "node killed":
            player.kill()
            player.run("play")
            await player.expect("at the table")
        case _:
            await room.restart_bluetoothd(index, interruption)


async def test_play_resumes_after_each_interruption_of_either_computer(open_room: OpenRoom) -> None:
    async with open_room(2) as room:
        await start_table("friday", *room.players)
        await roll(1, *room.players)
        steps = product(("out of range", "adapter off", "TERM", "KILL", "node killed"), (0, 1))
        for number, (interruption, index) in enumerate(steps, 2):
            await interrupt(room, index, interruption)
            await roll(number, *room.players)
