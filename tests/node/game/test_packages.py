"""Games from packages: their checks, their manifests, and the tables that name them."""

import random
from collections import Counter
from itertools import product

import pytest
from msgspec.structs import replace

import netsim
from consensus.encoding import encode
from netsim.checkers.references import reference_class
from node.bots.strategies import strategies_of
from node.control.commands import Play, parse_line
from node.errors import OperatorError
from node.game.definition import PACKAGED
from node.game.dice import draw_outcome
from node.game.manifest import Outcome, manifest_of, stand_in_for
from node.game.params import GameParams, encode_params
from node.game.registry import (
    GameChoice,
    all_games,
    manifest_in,
    missing_package,
    outcome_name,
    package_problems,
    rules_of_table,
    valid_rules,
    validate_offered_params,
)
from node.settings.new_table import TableRequest, parse_form, table_form
from node.settings.table_rules import parse_params
from node.views.fairness import chi_square, chi_square_tail
from tests.game_packages import DUEL, ROULETTE, UNORDERED, WHEEL, installed, write_package
from tests.node.view_fixtures import TABLE

MANY_BETS = '{n: line(f"the very long name of bet {n}", Odds(1, 1), 0) for n in range(256)}'
BROKEN = {
    "import": ("import nothing_like_this", "No module named"),
    "exit": ("raise SystemExit(3)", "SystemExit(3)"),
    "syntax": ("def (", "SyntaxError"),
    "no record": ("GAME = 5", "a int, not to a Game"),
    "other name": (WHEEL.replace('"wheel"', '"whee"'), "must have the same name"),
    "number": (WHEEL.replace("title=", "number=1, title="), "only a built-in game"),
    "load": (WHEEL.replace("places = ", "places = 1 / 0 or "), "ZeroDivisionError"),
    "escape": (WHEEL.replace("Jackpot!", "\\x1b[2J"), "printable characters"),
    "escape in a rule": (WHEEL.replace("the five", "\\x1b[2J"), "cannot be printed"),
    "long name": (WHEEL.replace("Jackpot!", "x" * 33), "1 to 32 printable"),
    "same outcome": (WHEEL.replace("Jackpot!", "=five()"), "different names"),
    "zero weight": (WHEEL.replace("(9, 6, 4, 1))", "(9, 6, 4, 0))"), "positive integers"),
    "float weight": (WHEEL.replace("(9, 6, 4, 1))", "(9, 6, 4, 0.5))"), "positive integers"),
    "few weights": (WHEEL.replace("(9, 6, 4, 1))", "(9, 6))"), "one weight for each"),
    "capital": (WHEEL.replace('"table"', '"Table"'), "lowercase words"),
    "hyphen": (WHEEL.replace('"table"', '"1-18"'), "lowercase words"),
    "same bet": (WHEEL.replace('"table"', '"field"'), "same name"),
    "large number": (WHEEL.replace("top = {0:", "top = {256:"), "must be 0 to 255"),
    "size": (WHEEL.replace("    return {\n", f"    top = {MANY_BETS}\n    return {{\n"), "10,232"),
    "dice weights": (DUEL.replace("duel", "wheel").replace("15, 15, 6", "1, 1, 1"), "15 of 36"),
    "dice tag": (DUEL.replace('"duel"', '"wheel"'), 'roll_dice(seed, 2, "wheel/dice")'),
}


@pytest.mark.parametrize("case", BROKEN)
def test_broken_package_has_one_line_and_leaves_the_other_games_alone(tmp_path, case):
    source, reason = BROKEN[case]
    write_package(tmp_path, "wheel", source)
    with installed(write_package(tmp_path, "duel", DUEL)):
        (problem,) = package_problems()
        assert problem.startswith("the game wheel from game_wheel 1.0 cannot be used: ")
        assert reason in problem
        assert problem.isprintable()
        assert [game.name for game in all_games()] == ["craps", "sicbo", "duel"]
        assert table_form().game_problems == (problem,)


@pytest.mark.parametrize("name", ["craps", "sicbo", "crapless", "match"])
def test_package_cannot_take_a_built_in_name(tmp_path, name):
    before = parse_params("craps", ())[0]
    with installed(write_package(tmp_path, name, WHEEL.replace('"wheel"', f'"{name}"'))):
        (problem,) = package_problems()
        assert "a built-in game or preset has that name" in problem
        assert parse_params("craps", ())[0] == before
        assert len(all_games()) == 2


def test_neither_of_two_packages_with_one_name_is_chosen(tmp_path):
    write_package(tmp_path, "wheel", WHEEL)
    with installed(write_package(tmp_path, "wheel", WHEEL, package="game_other")):
        (problem,) = package_problems()
        assert {"game_other", "game_wheel", "several"} <= {*problem.split()}


def wheel_table(directory, *rules):
    with installed(write_package(directory, "wheel", WHEEL)):
        params, _ = parse_params("wheel", rules)
        assert missing_package(params.rules) is None
        return params


@pytest.mark.parametrize(
    ("old", "new", "version", "code"),
    [
        ("", "", "1.1", "game_other_version"),
        ("Odds(2, 1)", "Odds(3, 2)", "1.0", "game_other_edition"),
        ("(9, 6, 4, 1))", "(9, 6, 4, 2))", "1.0", "game_other_edition"),
        ("Jackpot!", "Jackpot?", "1.0", "game_other_edition"),
        ('"table"', '"chair"', "1.0", "game_other_edition"),
        ("Odds(1, 1), 0)", "Odds(1, 1), 1)", "1.0", "game_other_edition"),
        ("    odds: Ann", "    more: AllowUnsound = 0\n    odds: Ann", "1.0", "game_other_edition"),
        ("GAME =", "GAME = 1 / 0 or", "1.0", "game_broken"),
    ],
)
def test_another_edition_cannot_play_the_table(tmp_path, old, new, version, code):
    params = wheel_table(tmp_path / "host")
    assert missing_package(params.rules).code == "game_not_installed"
    assert old in WHEEL
    with installed(write_package(tmp_path / "other", "wheel", WHEEL.replace(old, new), version)):
        assert missing_package(params.rules).code == code
        assert "wheel 1.0" in validate_offered_params(encode_params(params))


def test_manifest_has_the_options_with_their_limits_and_payouts(tmp_path):
    params = wheel_table(tmp_path, "limits=4-40", "odds=15")
    *_, jackpot = manifest_in(params.rules).kinds
    assert (jackpot.limits.minimum, jackpot.limits.maximum) == (4, 40)
    assert jackpot.bets[0].returns == ((16, b"\x08"),)
    with installed(tmp_path):
        assert rules_of_table(params).options.odds == 15
        assert "only the built-in games" in rules_of_table(replace(params, version=1))


def test_house_edges_of_a_package_are_checked_even_with_its_defaults(tmp_path):
    with installed(write_package(tmp_path, "wheel", WHEEL.replace("= 17", "= 30"))):
        assert "field" in validate_offered_params(encode_params(parse_params("wheel", ())[0]))


@pytest.mark.parametrize(
    "change",
    [
        {"name": "craps"},
        {"name": "os.system"},
        {"version": "\x1b[2J"},
        {"dice": 2},
        {"dice": 1, "rolls": bytes((0, 1, 2, 3, 4, 4))},
        {"outcomes": (Outcome("a", 0), Outcome("b", 0))},
        {"outcomes": (Outcome("a", 1),)},
        {"kinds": ()},
    ],
    ids=str,
)
def test_forged_manifest_is_invalid(tmp_path, change):
    forged = replace(manifest_in(wheel_table(tmp_path).rules), **change)
    params = GameParams(rules=encode(GameChoice(PACKAGED, encode(forged))))
    assert manifest_in(params.rules) is None
    assert rules_of_table(params).startswith("invalid game choice")


@pytest.mark.parametrize(
    ("name", "source", "listed"),
    [
        ("wheel", WHEEL, 0),
        ("roulette", ROULETTE, 0),
        ("duel", DUEL, 36),
        ("duel", UNORDERED, 21),
    ],
    ids=["wheel", "roulette", "ordered dice", "unordered dice"],
)
def test_manifest_alone_gives_the_rolls_and_their_names(tmp_path, name, source, listed):
    with installed(write_package(tmp_path, name, source)):
        params, rules = parse_params(name, ())
    stand_in, seeds = stand_in_for(manifest_in(params.rules)), random.Random(1)
    assert len(manifest_in(params.rules).rolls) == listed
    for seed in (seeds.randbytes(32) for _ in range(500)):
        outcome, dice = rules.outcome(seed)
        assert stand_in.outcome(seed) == (outcome, dice)
        assert outcome_name(stand_in, dice) == rules.outcome_names[outcome]


def test_draw_follows_the_weights():
    weights, seeds = (9, 6, 4, 1), random.Random(2)
    tickets = Counter(draw_outcome(n.to_bytes(32), weights)[0] for n in range(20))
    assert tuple(tickets.values()) == weights
    counts = Counter(draw_outcome(seeds.randbytes(32), weights)[0] for _ in range(20_000))
    assert chi_square_tail(chi_square([counts[n] for n in range(4)], weights), 3) > 0.001


def test_bet_that_is_named_like_a_command_can_be_typed(tmp_path):
    with installed(write_package(tmp_path, "wheel", WHEEL)):
        _, _, rules = parse_form(TableRequest("Anna", preset="wheel", rules={"odds": "16"}))
        for name, is_terminal in product(map(rules.bet_name, rules.bet_keys), (True, False)):
            view = replace(TABLE, board=(), game="wheel")
            assert isinstance(parse_line(f"{name} 10", view, rules, is_terminal=is_terminal), Play)


SCENARIO = """
name = "packaged"
tier = "{tier}"
duration = "8s"
nodes = {{ count = 4 }}
table = {{ game = "{game}", rules = ["betting_min_ms=500"] }}
fault = [{{ kind = "crash", on = "betting_closes", nodes = "leader", for = "1s" }}]
"""


def simulate(game, tier="core"):
    return netsim.simulate(netsim.parse_scenario(SCENARIO.format(game=game, tier=tier)), 1)


@pytest.mark.slow
@pytest.mark.simulation
@pytest.mark.parametrize("tier", ["core", "node"])
@pytest.mark.parametrize(
    ("name", "source"), [("wheel", WHEEL), ("duel", DUEL)], ids=["draw", "dice"]
)
def test_simulator_checks_a_package_against_its_model(tmp_path, name, source, tier):
    with installed(write_package(tmp_path, name, source)):
        simulate(name, tier).assert_ok()


@pytest.mark.slow
@pytest.mark.simulation
@pytest.mark.parametrize(
    ("old", "new"), [("Odds(1, 1), 0)", "Odds(1, 1), 0, 1)"), ("= (9, 6, 4, 1)", "= (1, 4, 6, 9)")]
)
def test_simulator_finds_a_package_that_differs_from_its_model(tmp_path, old, new):
    with installed(write_package(tmp_path, "wheel", WHEEL.replace(old, new))):
        assert simulate("wheel").violations


@pytest.mark.parametrize(
    ("source", "message"),
    [
        (ROULETTE.replace("roulette", "wheel"), "entry point of that name in the group"),
        (WHEEL + "Model = 5", "not a subclass of GameReference"),
        (WHEEL + "Model = Reference", "it lacks is_legal, resolve_bet"),
    ],
    ids=["missing", "no class", "abstract"],
)
def test_simulator_says_what_is_wrong_with_a_model(tmp_path, source, message):
    write_package(tmp_path, "wheel", source)
    with installed(tmp_path), pytest.raises(OperatorError, match=message):
        reference_class("wheel")


def test_game_whose_bets_last_for_several_rolls_has_a_manifest():
    rules = valid_rules(GameParams())
    manifest = manifest_of(rules, "1.0")
    line, *_ = manifest.kinds[0].bets
    losing = sum(
        1 << n for n, name in enumerate(rules.outcome_names) if name in {"1-1", "1-2", "6-6"}
    )
    assert (line.name, [chips for chips, _ in line.returns]) == ("pass", [1, 2])
    assert sum(int.from_bytes(bitmap, "little") for _, bitmap in line.returns) == 2**21 - 1 - losing


def test_push_is_not_shown_as_the_payout(tmp_path):
    pushing = 'PayLine("field", (Odds(0, 1), None, None, Odds(9, 1)))'
    source = WHEEL.replace('line("field", Odds(options.odds, 1), 3)', pushing)
    with installed(write_package(tmp_path, "wheel", source)):
        assert parse_params("wheel", ())[1].bet_catalog()[-1].pays == "9:1, push"


def test_package_brings_its_strategies_and_a_failing_one_has_a_message(tmp_path):
    strategies = 'strategies={"bad": lambda turn: 1 / 0, "top": lambda t: t.unless_up("field 2")}, '
    with installed(
        write_package(tmp_path, "wheel", WHEEL.replace("title=", f"{strategies}title="))
    ):
        rules, view = parse_params("wheel", ())[1], replace(TABLE, board=(), game="wheel")
        bad, top, *_ = (make(rules, 0) for make in strategies_of("wheel").values())
        assert top(replace(view, me=0, players=(replace(TABLE.own, bets=()),))) == ("field 2",)
        with pytest.raises(OperatorError, match="strategy of wheel raised ZeroDivisionError"):
            bad(view)
