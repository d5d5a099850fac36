"""The simulator finds planted bugs, and reports nothing without them; `netsim selftest` runs all."""

import pytest

from netsim.runner.planted_bugs import BUGS, budgets, clean, hunt, planted
from node.game.craps.bets import CrapsBet
from node.game.craps.rules import CrapsRules, load_rules
from node.game.rules import BetKey

QUICK = (
    "quorum", "vote-lost", "sent-early", "both", "no-help", "no-repetition", "root", "early-reveal", "late-dealers",
    "secret-twice", "loaded-dice", "place-pay", "one-more", "late-bet", "free-chip", "contract",
    "shared-seat", "nonce", "final-lost", "credit", "free-answers", "leftovers", "any-view", "any-batch", "any-roll", "blame", "unnamed", "unproposed", "unread", "unmatched", "dealt-twice", "false-share", "false-deal", "neighbour", "signature", "impure", "nobody-waits", "window", "inside", "silent", "final-late", "certificate-late", "action-late", "draft-early", "set-order",
)  # fmt: skip
"""Those that take about a second each, and `set-order`, which starts two processes."""


@pytest.mark.parametrize("name", QUICK)
def test_a_planted_bug_is_found_within_its_budget(name: str) -> None:
    [bug] = [one for one in BUGS if one.name == name]
    found = hunt(bug)
    assert found.seed is not None
    assert found.text


@pytest.mark.parametrize("scenario", budgets())
def test_without_a_bug_nothing_is_found(scenario: str) -> None:
    assert clean(scenario, 1) is None  # `netsim selftest` runs as many as a bug may take


def test_there_are_enough_bugs_with_names_of_their_own() -> None:
    assert len({bug.name for bug in BUGS}) == len(BUGS) >= 15


def test_a_wrong_pay_table_meets_no_rules_worked_out_before_it_and_leaves_none_behind() -> None:
    [bug] = [one for one in BUGS if one.name == "place-pay"]
    before = _place_six()
    with planted(bug):
        assert _place_six() != before
    assert _place_six() == before


def _place_six() -> tuple[int, ...]:
    rules = load_rules(b"")
    assert isinstance(rules, CrapsRules)
    return rules.exposure(rules.opening_board(), BetKey(CrapsBet.PLACE, 6), working=1).per_unit
