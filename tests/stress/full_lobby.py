"""24 programs play at three tables in a row on the simulated operating system (PROTOCOL 15.4).

They start from a full lobby, press Play again, and press Continue after losing their quorum.
Each player clicks at most once for each table, and nobody answers a join request. A computer that
is left behind therefore ends the run with `trio.TooSlowError`.
"""

from collections.abc import Callable
from pathlib import Path

from consensus.protocol.validators import faults_tolerated
from node.control.requests import AgreeToLobby, NextGame, StartGame
from node.game.operations import PlaceBet, Sit
from node.lifecycle.node import NodeOptions
from node.replica.genesis import MEMBERS_MAX
from node.replica.membership import EndGame
from node.views.lobby import Agreement
from node.views.table import TableView
from tests.node.group.groups import PARAMS, Player, party, roll, table_of, together

COMPUTERS = 24
VALIDATORS = 20
"""With so few, a latecomer remains after enough validators are lost to stop the table."""
PASS = 1


async def play_three_tables(root: Path, report: Callable[[str], None]) -> None:
    """Play with data directories in `root`, and `report` each table. Raises `AssertionError`."""
    async with party(root) as group:
        players = [
            await group.player(f"p{number}", options=NodeOptions(votes=number < VALIDATORS))
            for number in range(COMPUTERS)
        ]
        followers = players[VALIDATORS:]  # These are latecomers at every table.
        await start_from_full_lobby(players)
        await until_voting(players)
        report(f"full lobby: {len(players)} computers are at one table")

        for player in followers:
            await player.approve_computers()
        await bet_on_pass(followers)
        while (await followers[0].view()).own.bets:
            await roll_once(followers)
        for player in players[: VALIDATORS // 2 + 1]:
            await player.control.submit((EndGame(),))
        await move_on(players)
        stacks = chips(await followers[0].view())
        assert PARAMS.buy_in not in {stacks[player.name] for player in followers}, stacks
        await until_voting(players)
        report(f"Play again: {len(players)} computers are at one table, with their stacks")

        await bet_on_pass(followers)
        lost = faults_tolerated(VALIDATORS) + 1
        for player in players[:lost]:
            await player.go_home()
        await move_on(staying := players[lost:])
        for player in followers:
            assert (await player.view()).own.bets, f"{player.name} has lost a bet"
        await roll_once(staying)
        report(f"Continue: {len(staying)} computers are at one table, with their stacks and bets")


def listing(players: list[Player]) -> Callable[[Agreement], bool]:
    """Return a test of whether a screen has just these players, as founders or latecomers."""

    def lists_them(screen: Agreement) -> bool:
        late = [note.values["names"] for note in screen.notes if note.code == "note_latecomers"]
        names = {player.name for player in players}
        return late == [tuple(sorted(names - {*screen.computers}))] and names > {*screen.computers}

    return lists_them


def chips(view: TableView) -> dict[str, int]:
    return {p.name: p.stack + sum(bet.stake for bet in p.bets) for p in view.players}


async def start_from_full_lobby(players: list[Player]) -> None:
    host, *others = players
    link, lists_all = await host.host(), listing(players)
    for player in others[: MEMBERS_MAX - 1]:
        player.join(link)
    await host.lobby(lambda lobby: len(lobby.agreement.computers) == MEMBERS_MAX)
    for player in players[MEMBERS_MAX:]:
        player.join(link)
    for player in players[:MEMBERS_MAX]:
        shown = (await player.lobby(lambda lobby: lists_all(lobby.agreement))).agreement.shown
        await player.control.call(StartGame(shown) if player is host else AgreeToLobby(shown))
    await together(*players)


async def move_on(players: list[Player]) -> None:
    """Click once on each screen, and check that all bring their chips to one new table."""
    lists_all = listing(players)
    views = [await player.view(lambda view: lists_all(view.next_game)) for player in players]
    for player, view in zip(players, views, strict=True):
        await player.control.call(NextGame(shown=view.next_game.shown))
    await together(*players, after=views[0].chain)
    assert len(table_of(players[0]).runtime.table.descriptor.members) == MEMBERS_MAX
    for player in players:
        assert chips(await player.view()) == chips(views[0])


async def until_voting(players: list[Player]) -> None:
    for player in players:
        await player.view(lambda view: len(view.validator_slots) == VALIDATORS)


async def bet_on_pass(players: list[Player]) -> None:
    for amount, player in enumerate(players, 10):
        *_, result = await player.control.submit((Sit(0), PlaceBet(0, PASS, 0, amount)))
        assert not result.receipt.code


async def roll_once(players: list[Player]) -> None:
    """Let the shooter roll, who must be one of `players`, and wait until all see the dice."""
    before = await players[-1].view()
    (shooter,) = (each for each in players if each.name == before.players[before.shooter].name)
    await roll(shooter)
    for player in players:
        await player.view(lambda view: view.recent_rolls != before.recent_rolls)
