"""A guest's seat that is restored to a new key, under each rules version (PROTOCOL 13.3)."""

import re

import pytest
from msgspec.structs import replace

from consensus.crypto.signing import verify
from consensus.encoding import DecodeError
from netsim.checkers.accounting import AccountingChecker
from netsim.checkers.invariants import InvariantViolationError
from node.game.craps.bets import CrapsBet
from node.game.operations import Leave, PlaceBet, Ready, Sit
from node.game.params import GameParams
from node.game.receipts import ReceiptCode
from node.game.registry import BUILT_IN, encode_choice
from node.game.session import Phase
from node.game.sicbo.rules import SicboBet
from node.game.state import GameState
from node.game.versions import KNOWN_RULES
from node.proofs.replay import replay
from node.replica.membership import Admit, EndGame
from node.replica.state import ChainContext, start_state
from node.results.people import People
from node.results.report import build_report
from node.results.standings import Decision, HeldResult, Source, standings
from node.results.summary import result_at, summarize
from node.terminal.table_text import describe_changes, render_table
from node.views.crowd import totals_of
from node.views.restored import bets_in_play
from tests.harness.data_dirs import chain_of_records
from tests.node.game.tables import GameHarness, sitting_out
from tests.node.moving_game import ANNA, BEN, CARLA
from tests.node.proof_commands import Commands
from tests.node.replica.executions import ExecutionHarness
from tests.node.replica.memberships import signed_join
from tests.node.restored_seats import FIRST_SLOT, GuestGame

pytestmark = pytest.mark.simulation

PASS, DONT = PlaceBet(0, CrapsBet.PASS, 0, 100), PlaceBet(0, CrapsBet.DONT_PASS, 0, 30)
FIELD = PlaceBet(0, CrapsBet.FIELD, 0, 5)


@pytest.fixture
def cli(tmp_path, capsys):
    return Commands(tmp_path / "data", capsys)


def with_point(version=KNOWN_RULES[-1]):
    """Return a game in which Gina has both line bets on a point, and a field bet."""
    gina = GuestGame(version)
    while not gina.session.board[0]:
        gina.game.act(BEN, PASS)
        gina.act(PASS, DONT)
        gina.roll()
    gina.act(FIELD)
    return gina


def play_out(gina):
    while gina.session.board[0]:
        gina.roll()


def row_of(gina):
    summary = summarize(gina.game.table.descriptor, gina.final)
    assert summary.is_consistent()
    (row,) = (row for row in standings([summary]).players if row.name == "Gina")
    return row


def seated_guest(params=GameParams(), *bets):  # noqa: B008
    node = ExecutionHarness(1, params=params)
    key, request = signed_join(b"old")
    node.apply(0, Admit(request, params.buy_in, ()))
    for operation in Sit(0), *bets:
        assert node.apply(1, operation, key) == ReceiptCode.DONE
    return node, key


def test_seat_moves_twice_with_its_bets_and_no_chip_is_minted():
    gina = with_point()
    before, seat, row, minted = (
        gina.view().players[-1],
        gina.seat,
        row_of(gina),
        gina.final.game.minted,
    )
    index = gina.session.seat_of[FIRST_SLOT]
    for count in 1, 2:
        gina.restore()
        *earlier, after = gina.view().players[FIRST_SLOT:]
        assert replace(after, replaces=(), seq=before.seq) == before
        assert [(each.stack, each.bets) for each in earlier] == [(0, ())] * count
        assert (gina.session.seat_of[gina.slot], gina.seat.bets) == (index, seat.bets)
        assert gina.final.game.minted == gina.view().chips == minted
        assert replace(row_of(gina), devices=row.devices) == row
    play_out(gina)
    after = gina.view().players[-1]
    assert after.net == row_of(gina).net == gina.final.game.chips_of(gina.slot) - before.bought_in


@pytest.mark.parametrize("hands", [0, 3])
def test_shooter_keeps_the_dice_and_is_no_longer_absent(hands):
    node, _ = seated_guest(GameParams(hands=hands), PlaceBet(0, CrapsBet.PASS, 0, 5))
    node.apply(0, Sit(0))
    session = node.execution.final.game.session_in(0)
    session.held, session.writable_seat(0).sitting_out = True, True
    assert node.apply(0, Admit(signed_join(b"new")[1], 0, (1,))) == ReceiptCode.DONE
    game = node.execution.final.game
    seat = game.session_in(0).seats[0]
    assert (game.shooter(0), game.session_in(0).held) == (2, True)
    assert (seat.sitting_out, seat.last_ms) == (False, game.time_ms)


def test_seats_in_all_sessions_move_and_every_cached_total_follows():
    game = GameHarness(2).open_session(0, 1).open_session(1)
    for slot in 0, 1:
        game.bet(1, 1, 10, slot=slot)
    game.state, bets = game.state.fork(), game.bets(1)
    assert game.state.hand_over(1) == 2
    game.check_invariants()
    game.run_block()
    assert [game.bets(2, slot) for slot in (0, 1)] == [bets, bets]
    assert (game.bets(1), sitting_out(game)) == ({}, [])


def test_seat_that_was_left_waits_for_a_closed_roll_too():
    node, key = seated_guest(GameParams(), PASS)
    session = node.execution.final.game.session_in(0)
    session.set_board((6, *session.board[1:]))
    assert node.apply(1, Leave(0), key) == ReceiptCode.DONE
    restore = Admit(signed_join(b"new")[1], 0, (1,))
    node.execution.final.game.session_in(0).phase = Phase.CLOSED
    assert node.apply(0, restore) == ReceiptCode.DICE_ARE_OUT
    node.execution.final.game.session_in(0).phase = Phase.BETTING
    assert node.apply(0, restore) == ReceiptCode.DONE
    assert [node.execution.final.game.chips_at_stake(slot) for slot in (1, 2)] == [0, 100]


@pytest.mark.parametrize(
    ("version", "name", "code"),
    [(2, "rob", ReceiptCode.JOIN_INVALID), (2, "BOB", ReceiptCode.DONE), (1, "rob", 0)],
)
def test_seat_moves_only_under_its_own_name(version, name, code):
    node, _ = seated_guest(GameParams(version=version))
    assert node.apply(0, Admit(signed_join(b"new", name=name)[1], 0, (1,))) == code


@pytest.mark.parametrize("version", [1, 2])
def test_seat_that_does_not_exist_is_not_restored(version):
    node, _ = seated_guest(GameParams(version=version))
    assert node.apply(0, Admit(signed_join(b"new")[1], 0, (99,))) == ReceiptCode.NO_SUCH_PLAYER


def test_older_table_refuses_the_leaves_of_a_moved_seat():
    node, _ = seated_guest(GameParams(), PASS)
    unmoved = node.execution.final.game.leaves()
    node.apply(0, Admit(signed_join(b"new")[1], 0, (1,)))
    game, older = node.execution.final.game, GameParams(version=1)
    assert GameState.from_leaves(game.params, game.leaves()).accounts == game.accounts
    for part in "accounts", "sessions":
        with pytest.raises(DecodeError, match="length"):
            GameState.from_leaves(older, replace(unmoved, **{part: getattr(game.leaves(), part)}))


def test_reference_ledger_follows_the_seat_and_finds_a_double_count():
    gina = with_point()
    gina.restore()
    gina.roll()
    gina.restore()
    play_out(gina)
    table, records = gina.game.table, gina.game.network.hosts[BEN].disk.records
    context = ChainContext(table.chain_id, gina.final.game.params, verify)
    keys = [member.identity for member in table.descriptor.members]
    ledger = AccountingChecker(table.chain_id, context.params, keys, verify)
    start = start_state(context, table.descriptor, b"")
    for block in replay(context, start, chain_of_records(records)):
        state = block.state
        for roll in state.rolls:
            ledger.record_proof(BEN, roll.session, roll.number, roll.proof)
        ledger.post_block(block.header, block.body, state.result, range(FIRST_SLOT))
        ledger.compare_state(BEN, state)
    assert [*ledger.handed_over] == [FIRST_SLOT, FIRST_SLOT + 1]
    assert ledger.possible_nets()[0] == tuple(map(state.game.net_of, range(gina.slot + 1)))
    state.game.accounts[FIRST_SLOT].chips = ledger.handed_over[FIRST_SLOT]
    with pytest.raises(InvariantViolationError, match="conservation"):
        ledger.compare_state(BEN, state)


@pytest.mark.parametrize("version", KNOWN_RULES)
def test_terminal_shows_one_player_with_the_bets_and_announces_no_departure(version):
    gina = with_point(version)
    before = gina.view()
    gina.restore()
    after = gina.view()
    said = [line.strip() for line in describe_changes(before, after) if "Gina" in line]
    assert said == ["Gina is back on another device."]
    (row,) = (line for line in render_table(after).splitlines() if re.search(r"Gina +\d", line))
    assert "pass 100" in row
    assert "removed" not in render_table(after)
    assert totals_of(after).with_shooter == totals_of(before).with_shooter


def test_sic_bo_bet_is_paid_to_the_new_member():
    gina = GuestGame(rules=encode_choice(BUILT_IN["sicbo"].number))
    gina.act(PlaceBet(0, SicboBet.SMALL, 0, 50))
    gina.restore()
    gina.roll()
    old, new = gina.final.game.accounts[FIRST_SLOT:]
    assert (old.rolls, new.rolls, abs(gina.view().players[-1].net)) == (0, 1, 50)


@pytest.mark.parametrize("version", KNOWN_RULES)
def test_bet_from_before_two_restores_is_proved_and_counts_for_the_player(cli, version):
    gina = with_point(version)
    net = gina.view().players[-1].net
    gina.restore()
    gina.restore()
    names = [bet.name for bet in bets_in_play(gina.view().players, gina.slot)]
    assert names == (["pass"] if version == 19 else ["pass", "dont", "field"])
    gina.act(Sit(0), Ready(0))
    play_out(gina)
    gina.write(cli.root)
    listed = [line for line in cli.run("prove", "--list").splitlines() if "Gina" in line]
    bets = [cli.prove("--bet", line.split()[0])["bet"] for line in listed[-3:]]
    assert [bet["came_down"] for bet in bets] == [False, version == 19, version == 19]
    assert {bet["player"] for bet in bets} == {"Gina"}
    assert net + sum(bet["won"] for bet in bets) == gina.view().players[-1].net == row_of(gina).net
    cli.json("verify")


def test_bets_follow_a_seat_that_is_restored_before_and_after_a_continue(cli):
    gina = with_point()
    net = gina.view().players[-1].net
    gina.restore()
    gina.game = gina.game.move(BEN, CARLA)
    assert len(gina.seat.bets) == 3
    gina.restore()
    play_out(gina)
    gina.write(cli.root)
    listed = [line for line in cli.run("prove", "--list").splitlines() if "Gina" in line]
    bets = [cli.prove("--bet", line.split()[0])["bet"] for line in listed[-3:]]
    assert not any(bet["came_down"] for bet in bets)
    assert net + sum(bet["won"] for bet in bets) == gina.view().players[-1].net == row_of(gina).net
    cli.json("verify")


@pytest.mark.parametrize("version", KNOWN_RULES)
def test_computer_that_approved_nothing_has_one_row_but_does_not_recognize_the_key(version):
    gina = with_point(version)
    gina.restore()
    play_out(gina)
    for host in ANNA, BEN:
        gina.game.act(host, EndGame())
    result = result_at(gina.game.table.descriptor, gina.final)
    assert result.restored == (gina.slot,)
    (row,) = (row for row in build_report([], result).game.players if "Gina" in row.name)
    shown, key = gina.view().players[-1], gina.key.public_key
    assert (row.name, row.net, row.color) == ("Gina", shown.net, shown.color)
    assert (row.place > 0, row.devices[-1]) == (True, key.hex())
    held = HeldResult(bytes(32), result, Source.VERIFIED, Decision.NONE, b"")
    assert People([held]).name_of(key, "Gina") != "Gina"
