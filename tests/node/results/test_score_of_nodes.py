"""Real nodes keep the right score when a game is continued, and when a peer invents a result."""

import csv
from collections.abc import Sequence
from pathlib import Path

import pytest
import trio
from msgspec.structs import replace

from node.control.control import Control
from node.control.requests import ApproveComputers, DecideResult, GetStandings, NextGame
from node.game.craps.bets import CrapsBet
from node.game.operations import Operation, PlaceBet, Rebuy, Roll, Sit
from node.game.params import GameParams, encode_params
from node.game.receipts import ReceiptCode
from node.game.registry import SICBO, encode_choice
from node.game.sicbo.params import SicboParams
from node.game.sicbo.rules import SicboBet
from node.lifecycle.node import Node
from node.lifecycle.open_table import OpenTable
from node.replica.genesis import Join
from node.replica.membership import Admit, EndGame
from node.replica.mempool import sign_action
from node.results.report import StandingsReport
from node.results.result_store import ResultStore
from node.results.standings import HeldResult, Source
from node.results.standings_text import standings_csv
from node.results.summary import Result
from node.storage.config import DataDir
from node.storage.keystore import Keys
from node.storage.table_file import Table, member_of, sign_join
from node.views.table import TableView
from tests.node.group.stored_groups import BUY_IN, KEYS, identity, running_group
from tests.node.nodes import run_node, submit_all, table_after, until
from tests.node.results.stalled_tables import forge_result
from tests.node.tables import make_table

pytestmark = pytest.mark.slow

ANNA, BEN, GINA = "player 1", "player 2", "Gina"
GINA_KEYS = Keys(b"g" * 32)
RULES = SicboParams(totals=(1,) * 7, number_pays=(3, 7, 11), allow_unsound=1)
PARAMS = GameParams(buy_in=1_000, betting_min_ms=0, rules=encode_choice(SICBO, RULES), rebuys_max=1)
LOSING_BET = PlaceBet(0, SicboBet.TOTAL, 4, 500)
"""It loses on 71 of 72 rolls, and otherwise wins 500."""
WINNING_BETS = [PlaceBet(0, SicboBet.NUMBER, side, 10) for side in range(1, 7)]
"""Together, they win 60 on every roll."""


async def play_as_gina(node: Node, *operations: Operation) -> list[int]:
    """Send an action as Gina's phone does, and return the codes of its receipts."""
    runtime = (await node.at_table()).runtime
    players = (await Control(node).view()).players
    (slot,) = (slot for slot, player in enumerate(players) if player.name == GINA)
    seq = players[slot].seq + 1
    action = sign_action(GINA_KEYS.identity, runtime.table.chain_id, slot, seq, operations)
    _, receipts = await runtime.forward(action.envelope)
    return [receipt.code for receipt in receipts]


async def admit_gina(clients: Sequence[Control], table: Table) -> None:
    join = sign_join(GINA_KEYS, table.chain_id, Join(member_of(GINA_KEYS, GINA), guest=1))
    for client in clients:
        await client.submit([Admit(join, 1_000, ())])
    for client in clients:
        await client.wait_for_view(lambda view: view.players[-1].name == GINA)


async def roll(node: Node) -> TableView:
    """Roll as the node's player or as Gina, whoever has the dice. Return the view after it."""
    client, runtime = Control(node), (await node.at_table()).runtime
    await until(lambda: bool(runtime.replica.final.beacon.can_close()))
    view = await client.view()
    if view.players[view.shooter].name == GINA:
        assert await play_as_gina(node, Roll(0)) == [ReceiptCode.DONE]
    else:
        await submit_all(client, Roll(0))
    return await client.wait_for_view(lambda view: not view.layout)


def scores(view: TableView) -> dict[str, tuple[int, int, int]]:
    return {player.name: (player.color, player.bought_in, player.net) for player in view.players}


async def test_continued_game_has_one_score_and_one_limit_on_rebuys(tmp_path: Path) -> None:
    first, keys, _ = make_table(3, params=encode_params(PARAMS))
    with trio.fail_after(120):
        async with trio.open_nursery() as nursery:
            dying, *nodes = [
                await nursery.start(run_node, DataDir(tmp_path / str(slot)), first, keys[slot])
                for slot in range(3)
            ]
            anna, ben = clients = [Control(node) for node in nodes]
            await admit_gina(clients, first)
            await submit_all(anna, Sit(0))
            await play_as_gina(nodes[0], Sit(0))
            while (await anna.view()).own.stack:
                await submit_all(anna, LOSING_BET)
                await play_as_gina(nodes[0], LOSING_BET)
                await roll(nodes[0])
            await submit_all(anna, Rebuy())
            assert await play_as_gina(nodes[0], Rebuy()) == [ReceiptCode.DONE]
            before = await ben.wait_for_view(lambda view: view.players[3].bought_in == 2_000)
            assert scores(before)[ANNA] == (1, 2_000, -1_000)

            dying.go_home()
            for client in clients:
                await client.wait_for_view(lambda view: view.next_game.absent == ("player 0",))
            for client in clients:
                await client.call(NextGame())
            second = await table_after(first, nodes[0])
            assert await table_after(first, nodes[1]) == second
            await anna.wait_for_view(lambda view: view.own.seated)
            view = await anna.view()
            assert (scores(view), view.recent_rolls) == (scores(before), before.recent_rolls)
            # The first table was stored without rosters.
            await anna.call(ApproveComputers(tuple(each.key for each in view.unapproved)))
            await submit_all(anna, *WINNING_BETS)
            height = (await roll(nodes[0])).height
            for client in clients:
                view = await client.wait_for_view(lambda view: view.height >= height)
                assert scores(view) == scores(before) | {ANNA: (1, 2_000, -940)}
                check_one_game(await client.call(GetStandings()))
            charts = (await nodes[0].reports.game_report()).charts
            assert charts is not None
            assert (charts.rolls, charts.gaps) == (before.rolls + 1, ())
            assert (await anna.submit([Rebuy()]))[0].receipt.code == ReceiptCode.NO_REBUYS_LEFT
            assert (await ben.submit([Rebuy()]))[0].receipt.code == ReceiptCode.REBUY_NOT_NEEDED
            assert await play_as_gina(nodes[0], Rebuy()) == [ReceiptCode.NO_REBUYS_LEFT]

            for client in clients:
                await client.submit([EndGame()])
            for client in clients:
                await client.wait_for_view(lambda view: view.ended)
            for client in clients:
                await client.call(NextGame(action="new", keep_stacks=True))
            third = await table_after(second, nodes[0])
            assert not third.descriptor.continues
            assert scores(await anna.view()) == {ANNA: (1, 1_060, 0), BEN: (2, 1_000, 0)}
            assert (await anna.submit([Rebuy()]))[0].receipt.code == ReceiptCode.REBUY_NOT_NEEDED
            report = await anna.call(GetStandings())
            assert (report.group.games, len(report.tables)) == (2, 1)
            assert {row.net for row in report.game.players} == {0}
            assert [(row.games, row.net) for row in report.history.players if row.name == ANNA] == [
                (2, -940)
            ]
            nursery.cancel_scope.cancel()


def check_one_game(report: StandingsReport) -> None:
    assert (report.group.games, len(report.results), len(report.tables)) == (1, 1, 1)
    without_wins = tuple(replace(row, wins=0) for row in report.history.players)
    assert replace(report.history, players=without_wins) == report.game
    # The other two computers never took a seat, so they are not listed.
    assert [row.color for row in report.game.players] == [1, 3]
    columns = ("name", "games", "rebuys", "bought_in", "stack", "net")
    rows = csv.DictReader(standings_csv(report).splitlines())
    assert [[row[column] for column in columns] for row in rows if row["scope"] == "game"][:3] == [
        [ANNA, "1", "1", "2000", "1060", "-940"],
        [GINA, "1", "1", "2000", "1000", "-1000"],
        ["", "", "", "", "", "1940"],
    ]


def invent_loss(victim: OpenTable, stack: int, bought_in: int) -> Result:
    """Return a result that Anna signs alone, in which Carla has this stack and these buy-ins."""
    table, state = victim.runtime.table, victim.runtime.replica.final
    slot, game = table.slot_of(identity("Carla")), state.game.fork()
    assert slot is not None
    game.begin_block(state.height + 1, state.time_ms + 1, can_close=False)
    game.treasury.minted += bought_in - BUY_IN
    account = game._writable_account(slot)
    account.chips, account.bought_in = stack, bought_in
    game._writable_account(1 - slot).chips += bought_in - stack
    game.end_block()
    return forge_result(table, [KEYS["Anna"].consensus], replace(state, game=game), 10**9)


@pytest.mark.parametrize(("stack", "bought_in"), [(0, BUY_IN), (BUY_IN, 6 * BUY_IN)])
async def test_state_that_a_sole_validator_invents_costs_its_victim_nothing(
    tmp_path: Path, stack: int, bought_in: int
) -> None:
    async with running_group(tmp_path) as group:
        table = group.table("Anna", "Carla", validators=1)

        def own_result(results: ResultStore) -> HeldResult:
            own = results.own(table.chain_id)
            assert own is not None
            return own

        async def check_score(state: str) -> str:
            """Check Carla's score and the state of the invented result, and return its id."""
            report = await Control(group.nodes["Carla"]).call(GetStandings())
            assert {row.net for row in (*report.game.players, *report.history.players)} == {0}
            (invented,) = (result for result in report.results if result.height == 10**9)
            assert invented.state == state
            assert "more from you than the bets" in " ".join(map(str, invented.trust))
            return invented.id

        await group.start("Anna", table)
        carla = await group.start("Carla", table)
        await submit_all(Control(group.nodes["Carla"]), Sit(0))
        forged = invent_loss(carla, stack, bought_in)

        # A node offers the result of a table that it has left.
        await group.stop("Anna")
        await group.start("Anna", group.table("Anna"))
        assert group.nodes["Anna"].results.add(forged, Source.OWN)
        results = group.nodes["Carla"].results
        await until(lambda: results.verified(table.chain_id) == forged)
        await check_score("waiting")

        # A submitted bet changes the floor, so Carla's node writes its result again.
        async with trio.open_nursery() as nursery:
            nursery.start_soon(carla.runtime.submit, [PlaceBet(0, CrapsBet.FIELD, 0, 10)])
            await until(lambda: own_result(results).floor == BUY_IN - 10)
            nursery.cancel_scope.cancel()
        await check_score("waiting")
        await group.stop("Anna")
        await group.stop("Carla")
        carla = await group.start("Carla", table)
        own = own_result(group.nodes["Carla"].results)
        assert own.summary.height == carla.runtime.replica.final.height
        await check_score("waiting")

        client = Control(group.nodes["Carla"])
        await client.wait_for_view(lambda view: view.next_game.is_possible)
        await client.call(NextGame())
        await client.call(NextGame(action="start"))
        await table_after(table, group.nodes["Carla"])
        assert (await client.view()).own.stack == BUY_IN
        # Anna may really have played on at the old table, so Carla is still asked.
        await client.call(DecideResult(await check_score("waiting"), "reject"))
        await check_score("rejected")
