"""A scenario's `[table]`: the game, its house rules and its guests."""

import random
from fractions import Fraction

import pytest
from msgspec.structs import asdict

from netsim import Outcome, Patcher, ScenarioError, load_scenario, parse_scenario, simulate
from netsim.checkers.craps_reference import BONUS_RULES, STANDARD_CRAPS
from netsim.checkers.references import reference_for
from netsim.runner.sweep import Sweep
from netsim.scenario.resolve import resolve
from netsim.tiers.core.run import CoreTierRun
from node.game.cash_out import bet_value
from node.game.craps.board import POINT
from node.game.craps.params import CrapsParams
from node.game.options import StakeLimits
from node.game.registry import valid_rules
from node.game.rules import Bet, BetKey
from node.replica.membership import Remove

HOUSE_RULES = [
    'rules = ["crapless=1", "odds=1-2-3-4-5x", "buy_numbers=2,4,11", "lay_numbers=3,12", '
    '"put_numbers=2,6", "vig_rounding=3", "vig_minimum=0", "rake_bp=1000", "big_as_place=1"]',
    'rules = ["bar=2", "field_2=3", "field_12=9", "odds=2.5x", "odds_round_up=1", "vig_on_win=1", '
    '"vig_rounding=2", "hard_off_come_out=1", "lay_off_come_out=1", "rake_bp=500", '
    '"allow_unsound=1"]',
    'rules = ["vig_rounding=0", "place_lose=0", "closed=hop,put", "line=25-60", "number=7-90", '
    '"field=3-9", "center=2-20"]',
    'game = "sicbo"\nrules = ["totals=62,31,17,13,9,7,5", "number_pays=1,3,12", "double_pay=8", '
    '"pair_pay=7", "triple_pay=150", "any_triple_pay=24", "odd_even=0", "even_money=10-40", '
    '"number=2-30", "triple=3-9", "rake_bp=300", "allow_unsound=1"]',
]
ALONE = 'name = "x"\nduration = "8s"\nnodes = {count = 1}\n'


def play(table: str) -> Outcome:
    workload = 'workload = {think = "100ms", manage_per_min = 5.0, leave_per_min = 10.0}\n'
    return simulate(parse_scenario(f"{ALONE}{workload}[table]\n{table}"), 1)


def test_the_cases_change_every_house_rule_that_is_not_reported_as_unchecked() -> None:
    changed: dict[type, set[str]] = {}
    for table in HOUSE_RULES:
        options = valid_rules(parse_scenario(f"{ALONE}[table]\n{table}").params).options
        defaults = asdict(type(options)())
        changed.setdefault(type(options), set(BONUS_RULES)).update(
            name for name, value in asdict(options).items() if value != defaults[name]
        )
    assert [set(asdict(kind())) - names for kind, names in changed.items()] == [set(), set()]


@pytest.mark.slow
@pytest.mark.parametrize("table", ["", *HOUSE_RULES])
def test_model_and_game_agree_on_every_bet_and_roll(table: str) -> None:
    params = parse_scenario(f"{ALONE}[table]\n{table}").params
    rules, rng = valid_rules(params), random.Random(1)
    model = reference_for(rules)
    rolls = sorted({tuple(sorted(dice)) for dice in model.rolls})
    outcomes = [tuple(map(int, name.split("-"))) for name in rules.outcome_names]
    assert sorted(outcomes) == rolls
    opening = rules.opening_board()
    boards = [opening, *(rules.advance(opening, outcome)[0] for outcome in range(len(rolls)))]
    for point, board in {each[POINT] if each else 0: each for each in boards}.items():
        for key in (BetKey(kind, n) for kind, numbers in model.numbers.items() for n in numbers):
            flat_key = BetKey(model.flat_kinds.get(key.kind, 0), key.number)
            flats = {flat_key: Bet(7, 0)} if flat_key.kind else {}
            legal = [n for n in range(1, 101) if not rules.check_bet(board, flats, key, n)]
            assert all(model.is_legal(*key, n, point, 7) for n in legal), key
            # The model lacks the minimum stake for a vig.
            if legal and not model.vig(*key, 100):
                assert legal == [n for n in range(1, 101) if model.is_legal(*key, n, point, 7)]
            if not legal:
                continue
            stake = rng.choice(legal)
            bet = Bet(stake, 0, vig=rules.vig(key, stake))
            fair = model.fair_value(*key, point, stake, params.rake_bp)
            assert bet_value(rules, params.rake_bp, board, key, bet) == int(fair) + bet.vig, key
            for outcome, dice in enumerate(outcomes):
                result = model.resolve_bet(*key, 0, point, dice)
                profit = stake * result.win // result.per
                vig = model.vig(*key, stake) if profit else bet.vig
                expected = [] if result.outcome == "stays" else [(profit, vig)]
                rows = rules.settle(board, {key: bet}, outcome)
                assert [(row.profit, row.vig) for row in rows] == expected, (key, dice)


def test_fair_value_of_a_line_bet_with_a_point() -> None:
    values = [STANDARD_CRAPS.fair_value(kind, 0, 4, 10) for kind in (1, 2)]
    assert values == [Fraction(20, 3), Fraction(40, 3)]


@pytest.mark.slow
@pytest.mark.simulation
@pytest.mark.parametrize("table", HOUSE_RULES)
def test_ledger_follows_a_game_with_house_rules(table: str) -> None:
    outcome = play(table)
    outcome.assert_ok()
    assert outcome.counters["bets_settled"] > 20


@pytest.mark.simulation
def test_stake_outside_a_house_limit_is_a_violation() -> None:
    patcher = Patcher()
    patcher.patch(CrapsParams, "limits", lambda *_arguments: StakeLimits(1, 2_000))
    try:
        (violation,) = play(HOUSE_RULES[2]).violations
    finally:
        patcher.undo()
    assert "has an illegal stake" in violation.text


@pytest.mark.simulation
def test_rule_that_the_model_lacks_is_named_and_never_ok() -> None:
    scenario = parse_scenario(ALONE + 'table = {rules = ["all_pay=150"]}')
    outcome, sweep = simulate(scenario, 1), Sweep(scenario, 1)
    sweep.add_result(1, outcome.to_dict(), is_rerun=False)
    assert outcome.missing == ("a check of the bonus bet rule all_pay",)
    assert outcome.verdict == sweep.verdict == "unknown"


@pytest.mark.slow
@pytest.mark.simulation
def test_guests_bet_and_shoot_at_sic_bo_but_not_while_their_host_is_down() -> None:
    scenario = resolve(load_scenario("guests"), 1)
    run, (crash,) = CoreTierRun(scenario, 1), scenario.fault

    def actions_at(time_ms: int) -> list[int]:
        run.advance(time_ms)
        return [account.seq for account in run.cluster.replicas[0].final.game.accounts[4:]]

    crash_ms = crash.at.first_us // 1_000
    before = actions_at(crash_ms + 1_000)
    assert not run.network.is_up(1)
    during = actions_at(crash_ms + crash.duration.mean_us // 1_000 - 100)
    after = actions_at(10**6)
    assert during[0] > before[0]
    assert during[1:] == before[1:]
    assert all(last > count for last, count in zip(after, during, strict=True))
    assert run.violation is None
    membership = run.cluster.replicas[0].final.membership
    assert [member.guest for member in membership.members] == [0, 0, 0, 0, 1, 1, 1]
    assert sorted(membership.validator_slots) == [0, 1, 2, 3]
    assert {len(roll.dice) for roll in run.cluster.rolls} == {3}
    assert all(run.result().counters[name] for name in scenario.expect.counters)


@pytest.mark.slow
@pytest.mark.simulation
@pytest.mark.parametrize("seed", [2, 3])
def test_guest_who_is_removed_while_a_bet_waits_causes_no_violation(seed: int) -> None:
    text = """
        name = "x"
        duration = "20s"
        table = {guests = [0]}
        byzantine = [{strategy = "scripted", nodes = [3]}]  # Turns on the inclusion check.
        workload = {think = "1s"}
        fault = [{kind = "partition", at = "5s", for = "3s", groups = [[0], [1, 2, 3]]}]
    """
    run, guest = CoreTierRun(resolve(parse_scenario(text), seed), seed), 4
    run.advance(6_500)
    for host in (1, 2, 3):
        run.cluster.submit(host, Remove(guest))
    run.advance(10**6)
    assert run.cluster.replicas[0].final.membership.is_removed(guest)
    assert run.violation is None


@pytest.mark.simulation
def test_guest_of_a_faulty_host_makes_the_verdict_unknown() -> None:
    text = 'name = "x"\nduration = "1s"\nbyzantine = [{strategy = "silent", nodes = [2]}]\n'
    outcome = simulate(parse_scenario(text + "table = {guests = [2]}"), 1)
    assert outcome.missing == ("0 guests of 1",)


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ('table = {game = "poker"}', "unknown game 'poker'; choose from craps, sicbo"),
        ('table = {rules = ["feild_12=3"]}', "did you mean 'field_12'"),
        ('table = {game = "sicbo", rules = ["crapless=1"]}', "unknown rule 'crapless'"),
        ('table = {rules = ["betting_min_ms=20000"]}', "betting_max_ms is 10000"),
        ('table = {rules = ["max_sessions=1"]}\nworkload = {sessions = 2}', "allows only 1"),
        ("table = {guests = [4]}", "there is no node 4"),
        ('table = {guests = [0], rules = ["join_rule=0"]}', "guests need"),
        ('tier = "process"\ntable = {game = "sicbo"}', r"\[table\] needs tier core"),
    ],
)
def test_table_that_cannot_be_played_is_refused(text: str, reason: str) -> None:
    with pytest.raises(ScenarioError, match=reason):
        parse_scenario(f'name = "x"\n{text}')
