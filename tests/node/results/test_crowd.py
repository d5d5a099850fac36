"""Results, standings and charts of a full table."""

from pathlib import Path

import msgspec
import pytest
import trio
from msgspec.structs import replace

from consensus.encoding import encode
from node.game.craps.bets import CrapsBet
from node.game.operations import PlaceBet, Sit
from node.game.params import GUESTS_MAX, PLAYERS_MAX
from node.game.session import Phase
from node.game.state import GameState
from node.replica.genesis import MemberKeys
from node.replica.membership import Membership, new_member
from node.results.game_report import LEADERS, Excerpts, build_game_report
from node.results.result_exchange import ResultExchange
from node.results.result_store import ResultStore, Source
from node.results.standings_text import standings_csv
from node.results.summary import EVIDENCE_BYTES_MAX
from node.settings.defaults import BANK_MIN
from node.views.history import SAMPLES_MAX, GameHistory, Hand
from tests.node.results.stalled_tables import PARAMS, ResultTable
from tests.node.results.summaries import key_of, report_of, result_of


@pytest.mark.slow
def test_phone_gets_the_leaders_and_its_own_row_and_chart(tmp_path: Path) -> None:
    store, nets = ResultStore(tmp_path, b""), {f"P{n}": n - 4_000 for n in range(PLAYERS_MAX)}
    nets["P4000"] = 1  # A net of 0 would have no place.
    assert store.add(result_of("fair", nets, buy_ins=dict.fromkeys(nets, 4_000)), Source.OWN)
    history = GameHistory(
        height=1, rolls=SAMPLES_MAX, dice=2, samples=[(*nets.values(),)] * (SAMPLES_MAX - 1),
        rebuys=[(5, 1), (700, 2)], longest=Hand(shooter=99, start=0), best_rolls={50: 9},
    )  # fmt: skip
    whole = build_game_report(report_of(ResultStore(tmp_path, b"")), lambda _: history)
    assert standings_csv(whole.standings).count("game,player") == PLAYERS_MAX
    report = Excerpts(whole).for_device(key_of("P700").hex())
    game, charts = report.standings.game, report.charts
    assert charts
    assert charts.longest_hand
    assert game.omitted
    assert [row.name for row in game.players[LEADERS:]] == ["P701", "P700", "P699", "P99", "P50"]
    assert [game.players[award.row].name for award in charts.awards] == ["P50"]
    own = LEADERS + 1
    assert (game.players[own].place, charts.bankrolls[own][1]) == (PLAYERS_MAX - 700, -3_300)
    assert (charts.rebuys, game.players[charts.longest_hand.shooter].name) == (((own, 2),), "P99")
    assert sum(row.net for row in game.players) + game.omitted.net + game.bank == 0
    assert len(msgspec.json.encode(report)) < 30_000
    assert (
        Excerpts(whole).for_device(key_of("P0").hex()).standings.game.players[-1].place
        == PLAYERS_MAX
    )


@pytest.mark.slow
def test_peer_verifies_and_stores_a_full_table_that_stalled_in_a_roll(tmp_path: Path) -> None:
    table = ResultTable(2, params=replace(PARAMS, bank=BANK_MIN))
    table.stall()
    state = table.proved(0).state
    game = GameState.from_leaves(table.context.params, state.game.leaves())
    members = [*state.membership.members]
    game.begin_block(state.height + 1, state.time_ms, can_close=False)
    (session,) = filter(None, game.sessions)
    session.phase = Phase.BETTING
    bets = [PlaceBet(0, CrapsBet.PLACE, number, 30) for number in (4, 5, 6, 8, 9, 10)]
    for slot in range(len(members), PLAYERS_MAX):
        key, is_removed = key_of(name := f"Guest {slot}"), slot < PLAYERS_MAX - GUESTS_MAX
        member = new_member(MemberKeys(key, key, key, name, b""), votes=False)
        members.append(replace(member, guest=1, removed=int(is_removed)))
        game.admit(1_000)
        for operation in () if is_removed else (Sit(0), *bets):
            assert not game.apply(slot, operation, 0).code
    (session,) = filter(None, game.sessions)
    session.phase = Phase.CLOSED
    game.end_block()
    membership = Membership.genesis(members, state.membership.validator_slots)
    membership.open_hall()
    result = table.forge(replace(state, game=game, membership=membership), 50)
    assert len(result.evidence) < EVIDENCE_BYTES_MAX // 4, "no room for more bets and rolls"
    summary, load = result.summary, table.network.hosts[0].disk.load
    exchange = ResultExchange(ResultStore(tmp_path, b""), summary.group, b"", lambda _: load())
    trio.run(exchange.accept, key_of("peer"), summary.chain_id, encode(result))
    stored = ResultStore(tmp_path, b"").verified(summary.chain_id)
    assert stored
    assert (stored.summary, len(summary.players)) == (summary, PLAYERS_MAX)
