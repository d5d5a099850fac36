"""The screen checker notices a false value in every field that is not listed as unchecked."""

import pickle
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from copy import deepcopy
from functools import partial
from typing import Any, TypeAlias

import pytest
from msgspec import inspect

from netsim.checkers.approvals import Approvals
from netsim.checkers.invariants import InvariantViolationError
from netsim.checkers.screens.compare import Json
from netsim.checkers.screens.page import PageChecker, check_lobby, check_player_list
from netsim.checkers.screens.privacy import check_guests_app, check_guests_page
from netsim.runner.patcher import Patcher
from netsim.runner.simulate import simulate
from netsim.scenario.parse import parse_scenario
from netsim.tiers.node import screens
from node.web.state.app_state import AppState
from node.web.state.feed import PageState, PlayersPage
from tests.planted.bugs import load_bug_scenario

pytestmark = [pytest.mark.slow, pytest.mark.simulation]

UNCHECKED = {
    "It is wording, of which the ledger has none.": {
        "PageState": "terms term_texts node_error",
        "TableView": "dice_text shooter_requirement halt_text",
        "PlayerView": "offence",
        "BettingArea": "group pays rule",
        "Combination": "name title rule",
        "LobbyState": "terms",
    },
    "It depends on one node's links, clock or build, which no block records.": {
        "PageState": "guest_address",
        "TableView": """connections elsewhere guest_servers no_vote_text clock_text version_text
            clock_ms""",
        "AppState": "build",
        "LobbyState": "has_network",
    },
    "It precedes a block. The rules `consent` and `standings` check what a click leads to.": {
        "TableView": "next_game join_requests",
        "AppState": "stage",
        "LobbyState": "table group chain host is_table hall game players agreement phone_start",
    },
    "The page verifies these bytes itself.": {
        "PageState": "founding_keys",
        "BlockReply": "block",
        "AccountProof": "leaf",
    },
    "The ledger does not model the rule.": {
        "TableView": "shooter_tentative",
        "BetControl": "can_call",
        "MotionView": "guests names count",
    },
}
"""The fields whose values are not checked, by reason and by record."""
PRIVATE = {
    "PageState": "guest_networks guest_invite site_link internet_notice warnings copy_warning",
    "TableView": "pending offer offer_text removed_names addresses asks_for_hall",
    "AppState": """has_home has_quit log_file nickname practice is_table error progress
        internet_notice backs_up_phones warnings copy_warning bluetooth bluetooth_notice
        bluetooth_problem nearby nearby_problem groups group_places""",
    "LobbyState": """you is_host removed_names link address networks qr bluetooth requests
        addresses asks_for_hall notice internet_notice""",
}
"""The owner's affairs, which no phone may get. Only `groups` has values that a ledger checks."""
CONTAINERS = {
    "PageState": "view proof combinations",
    "TableView": "early_roll",
    "Combination": "parts",
    "AppState": "lobby",
    "RankedPlayer": "player",
}
"""The fields whose contents are checked, but whose absence is not."""
PARTY = """
name = "screens"
tier = "node"
duration = "18s"
nodes.count = 2
workload.think = "1s"
"""
MATCH = """
table = {lobby = true, guests = [0, 0], rules = ["hands=1", "betting_min_ms=1000"]}
limits.small_screens = true
liveness = {podiums = 1, within = "300s"}
"""
MATCHES_MAX = 10
"""Matches are played until a screen has had top wins, and one has had a bet to win."""
CASINO = """
table = {guests = [0], rules = ["betting_min_ms=1000", "rake_bp=300", "minutes=5"]}
fault = [{kind = "end-game", on = "rolls", nth = 4}]
"""
SICBO = """
table = {guests = [0], game = "sicbo", rules = ["betting_min_ms=1000"]}
fault = [{kind = "end-game", on = "rolls", nth = 2}]
"""

Sample: TypeAlias = tuple[type, Json, Callable[[Json], object]]
"""The type of a document, one that a screen has received, and the check that it has passed."""


def _names(*listings: dict[str, str]) -> set[str]:
    pairs = (pair for listing in listings for pair in listing.items())
    return {f"{record}.{name}" for record, names in pairs for name in names.split()}


_UNCHECKED, _PRIVATE = _names(*UNCHECKED.values()), _names(PRIVATE)


def _fields(kind: inspect.Type, values: list[Any]) -> Iterator[tuple[str, list[Json]]]:
    """Yield each field within a type, and the objects within `values` that have the field."""
    match kind:
        case inspect.StructType(cls=record, fields=fields) if record.__name__ != "Text":
            for field in fields:
                yield (name := f"{record.__name__}.{field.name}"), values
                if name not in _UNCHECKED and name not in _PRIVATE:
                    inner = [each[field.name] for each in values if each.get(field.name)]
                    yield from _fields(field.type, inner)
        case inspect.UnionType(types=options):
            for option in options:
                yield from _fields(option, values)
        case inspect.CollectionType(item_type=item) | inspect.DictType(value_type=item):
            lists = (each.values() if isinstance(each, dict) else each for each in values)
            yield from _fields(item, [entry for entries in lists for entry in entries])
        case _:
            pass


def _copy(document: Json) -> Json:
    copy: Json = pickle.loads(pickle.dumps(document))
    return copy


def _falsified(value: object) -> Iterator[object]:
    match value:
        case bool():
            yield not value
        case int():
            yield from (value + 1, value - 1)
        case list():
            yield value[1:] if value else [{}]
        case str() | None:
            yield f"not {value}"
        case _:
            yield None if value else {"0": 0}


def _notices(check: Callable[[Json], object], shown: Json, holder: Json, key: str) -> bool:
    """Return True if `check` reports some false value of `holder[key]` within `shown`."""
    right = holder.get(key)
    for value in _falsified(right):
        holder[key] = value
        try:
            check(_copy(shown))  # A checker keeps what it has found to be right.
        except InvariantViolationError:
            return True
        except KeyError, TypeError:
            pass  # The value is malformed, and not only false.
        finally:
            holder[key] = right
    return False


@pytest.fixture(scope="module")
def samples() -> list[Sample]:
    """Collect the screens of a match in a crowd, a casino game, sic bo and a cheater's table."""
    found: list[Sample] = []
    patcher, check_page, check_question = Patcher(), PageChecker.check, Approvals.check_question

    def collect(kind: type, check: Callable[..., object], shown: Json, *rest: object) -> object:
        found.append((kind, _copy(shown), lambda document: check(document, *rest)))
        return check(shown, *rest)

    def collect_page(checker: PageChecker, *args: Any) -> object:
        return collect(PageState, partial(check_page, checker), *args)

    def collect_question(approvals: Approvals, shown: Json, *rest: Any) -> None:
        if shown["view"]["unapproved"]:
            collect(PageState, partial(check_question, deepcopy(approvals)), shown, *rest)

    with ExitStack() as stack:
        stack.callback(patcher.undo)
        patcher.patch(PageChecker, "check", collect_page)
        for kind, check in (
            (PageState, check_guests_page),
            (AppState, check_guests_app),
            (AppState, check_lobby),
            (PlayersPage, check_player_list),
        ):
            patcher.patch(screens, check.__name__, partial(collect, kind, check))
        for seed in range(MATCHES_MAX):
            _play(MATCH, seed)
            seen = "".join(repr(shown) for _, shown, _ in found)
            if "'top_wins': [{" in seen and "'bet_to_win': {" in seen:
                break
        _play(CASINO, 0)
        _play(SICBO, 0)
        patcher.undo()
        patcher.patch(Approvals, "check_question", collect_question)
        simulate(load_bug_scenario("hidden-computers"), 0, until_ms=50_000)
    return found


def _play(game: str, seed: int) -> None:
    outcome, _ = simulate(parse_scenario(PARTY + game), seed)
    assert not outcome.violations
    assert outcome.counters.get("reports_checked"), game


def test_each_field_is_checked_or_listed_with_a_reason(samples: list[Sample]) -> None:
    documents: list[type] = [PageState, AppState, PlayersPage]
    types = {kind: inspect.type_info(kind) for kind in documents}
    declared = {name for kind in types.values() for name, _ in _fields(kind, [])}
    assert declared >= _UNCHECKED | _PRIVATE
    unnoticed = declared - _UNCHECKED - _names(CONTAINERS)
    for kind, shown, check in samples:
        for name, holders in _fields(types[kind], [shown]):
            if name in unnoticed and holders:
                check(_copy(shown))
                if any(_notices(check, shown, each, name.partition(".")[2]) for each in holders):
                    unnoticed.remove(name)
    assert not unnoticed
