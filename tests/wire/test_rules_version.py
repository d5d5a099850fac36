"""A change of the replicated rules needs a new `NEWEST_RULES`, and must spare the older versions.

The golden file has a fingerprint of each record, code and constant that decides a table's state.
For each rules version, it also has those of each game's bets, and of a script of operations.
"""

import hashlib
import importlib
import inspect
import json
import pkgutil
import random
import re
from collections.abc import Iterable, Iterator, Mapping
from enum import IntEnum
from itertools import product
from pathlib import Path

import msgspec
import msgspec.inspect
import pytest
from msgspec.structs import replace

import node.game
from consensus.encoding import Record
from node.game.craps.match import rules_in_hand
from node.game.craps.params import CrapsParams, VersionedParams
from node.game.params import GameParams
from node.game.registry import BUILT_IN, CRAPS, encode_choice, valid_rules
from node.game.rules import BetKey, CatalogEntry, GameRules
from node.game.versions import KNOWN_RULES, NEWEST_RULES
from tests.wire.rules_scripts import play_blocks, play_restores, play_sessions

ROOT = Path(__file__).parents[2]
GOLDEN = ROOT / "tests/data/wire/rules.json"
REPLICA_MODULES = ("execution", "genesis", "membership", "names", "state")
LOCAL_MODULES = re.compile(
    r"\.(bet_\w+|felt|game|odds|packaged|packed_vector|parsing|presentation|strateg\w+|versions)$"
)
"""The modules of `node.game` that only display, parse, analyze or compute."""
NOT_RULES = ("RULES_CACHE_SIZE", "VALUES_CACHED_MAX", "NO_YES", "NO_BET", "GAMES")
ROLLS = 4
"""Each bet is followed for this many rolls. Longer bets are covered by their pay tables."""


def shape(value: object) -> object:
    """Reduce a value, or msgspec's description of a type, to data without names and texts."""
    match value:
        case msgspec.inspect.Metadata():
            return shape(value.type)
        case msgspec.inspect.StructType():
            return [value.tag, [shape((field.type, field.default)) for field in value.fields]]
        case msgspec.inspect.Type():
            return [type(value).__name__, shape(msgspec.structs.astuple(value))]
        case msgspec.Struct():
            return shape(msgspec.structs.astuple(value))
        case Mapping():
            return shape(list(value.items()))
        case tuple() | list():
            return [shape(item) for item in value]
        case bytes():
            return value.hex()
        case _:
            return int(value) if isinstance(value, int) else None


def declarations() -> Iterator[tuple[str, object]]:
    """Yield the records, the codes and the public numeric constants of the state machine."""
    names = [found.name for found in pkgutil.walk_packages(node.game.__path__, "node.game.")]
    for path in (*names, *(f"node.replica.{name}" for name in REPLICA_MODULES)):
        if LOCAL_MODULES.search(path):
            continue
        module = importlib.import_module(path)
        source = inspect.getsource(module)
        for name in re.findall(r"^class (\w+)\(", source, re.MULTILINE):
            kind = getattr(module, name)
            if issubclass(kind, Record) and kind is not VersionedParams:
                yield f"{path}.{name}", msgspec.inspect.type_info(kind)
            elif issubclass(kind, IntEnum):
                yield f"{path}.{name}", list(kind)
        for name in re.findall(r"^([A-Z][A-Z0-9_]+)(?::.*)? = ", source, re.MULTILINE):
            value = getattr(module, name)
            if name not in NOT_RULES and re.search(r"\d", str(shape(value))):
                yield f"{path}.{name}", value


def behavior(rules: GameRules, entry: CatalogEntry) -> Iterator[object]:
    """Yield what the rules allow for a bet, and how each outcome settles it, on a few boards."""
    board, bets = entry.board, dict(entry.bets)
    dice = random.Random(str(shape(list(bets))))
    for _ in range(ROLLS):
        for key, bet in entry.bets:
            yield rules.check_bet(board, bets, key, bet.stake)
            yield rules.check_reduce(board, bets, key, bet.stake)
            yield rules.check_working(board, bets, key, 1)
        yield board, rules.may_shoot(board, bets), rules.may_pass_dice(board)
        yield [rules.settle(board, bets, outcome) for outcome in range(len(rules.outcome_weights))]
        board, _ = rules.advance(board, rules.outcome(dice.randbytes(32))[0])
        if not rules.is_valid(board, bets):
            return


def behaviors(version: int) -> Iterator[tuple[str, object]]:
    """Yield what the bets, the sessions and the blocks do at a table with this rules version."""
    base = GameParams(version=KNOWN_RULES.index(version) + 1)
    choices = {name: encode_choice(game.number) for name, game in BUILT_IN.items()}
    choices["crapless"] = encode_choice(CRAPS, CrapsParams(crapless=1))
    games = {game: valid_rules(replace(base, rules=choice)) for game, choice in choices.items()}
    games["a match"] = rules_in_hand(games["craps"], 1)
    for game, rules in games.items():
        board, keys = rules.opening_board(), (BetKey(*key) for key in product(range(64), range(13)))
        offered = [
            (rules.check_bet(board, {}, k, 60), rules.check_reduce(board, {}, k, 1)) for k in keys
        ]
        bets = [list(behavior(rules, entry)) for entry in rules.bet_catalog()]
        yield f"bets of {game}", (offered, bets)
    for name, params in ("a game", base), ("a match", replace(base, hands=3)):
        yield f"sessions of {name}", list(play_sessions(params))
    yield "blocks", [list(play_blocks(base, seed)) for seed in range(40)]
    yield "restored seats", [list(play_restores(base, seed)) for seed in range(10)]


def fingerprints(parts: Iterable[tuple[str, object]]) -> dict[str, str]:
    """Return a short hash of each rule, by the rule's name."""
    hashes = {name: hashlib.sha256(str(shape(part)).encode()).hexdigest() for name, part in parts}
    return {name: hashes[name][:12] for name in sorted(hashes)}


def check_rules(path: Path, versions: Mapping[int, Mapping[str, str]], *, rewrite: bool) -> None:
    """Compare each version's fingerprints with the file, which is rewritten only for a new version.

    Only the newest version has the declarations, and a game that it has added.
    """
    recorded = {int(version): rules for version, rules in json.loads(path.read_bytes()).items()}
    newest = max(versions)
    assert newest >= max(recorded), "NEWEST_RULES must never go down"
    assert recorded.keys() <= versions.keys(), "KNOWN_RULES must keep every version"
    for version in recorded.keys() - {newest}:
        kept = {name: code for name, code in recorded[version].items() if "." not in name}
        changed = [name for name, code in kept.items() if versions[version].get(name) != code]
        assert not changed, (
            f"tables with rules version {version} would change: {changed}. Make the change depend "
            "on `rules_version`, so that it applies only from NEWEST_RULES on."
        )
        recorded[version] = kept
    if newest not in recorded:
        assert rewrite, "NEWEST_RULES was raised: run `make generated`"
        recorded[newest] = versions[newest]
        path.write_bytes(json.dumps(recorded, indent=1).encode() + b"\n")
    rules = versions[newest]
    changed = {name: rules.get(name) for name, _ in rules.items() ^ recorded[newest].items()}
    assert not changed, (
        f"the rules have changed: {changed}. Raise NEWEST_RULES in node/game/versions.py, and "
        f"run `make generated`. If you only moved or named something, edit {path.name} by hand."
    )


def test_rules_are_those_recorded_for_each_rules_version(rewrite: bool) -> None:
    versions = {version: fingerprints(behaviors(version)) for version in KNOWN_RULES}
    versions[NEWEST_RULES] |= fingerprints(declarations())
    check_rules(GOLDEN, versions, rewrite=rewrite)


@pytest.mark.parametrize("rules", [{}, {"field": "b"}, {"field": "a", "fire": "c"}])
def test_changed_rules_are_rewritten_only_with_a_higher_version(
    tmp_path: Path, rules: dict[str, str]
) -> None:
    path, old = tmp_path / "rules.json", {"field": "a"}
    path.write_bytes(b'{"2": {"field": "a", "node.LIMIT": "d"}}')
    for versions, rewrite in ({1: rules}, True), ({2: rules}, True), ({2: old, 3: rules}, False):
        with pytest.raises(AssertionError, match="NEWEST_RULES"):
            check_rules(path, versions, rewrite=rewrite)
    check_rules(path, {2: old, 3: rules}, rewrite=True)
    check_rules(path, {2: old, 3: rules}, rewrite=False)


@pytest.mark.parametrize(
    ("older", "message"), [({2: {"field": "b"}}, "version 2 would change"), ({}, "must keep")]
)
def test_older_version_is_never_rewritten(tmp_path: Path, older: dict, message: str) -> None:
    (path := tmp_path / "rules.json").write_bytes(b'{"2": {"field": "a"}}')
    with pytest.raises(AssertionError, match=message):
        check_rules(path, {**older, 3: {"field": "b"}}, rewrite=True)


def test_documents_state_the_current_rules_version() -> None:
    pattern = (
        r"(?:bitcraps(?=\d+:)|rules version, currently |protocol and version "
        r"|version: \d+\.\.(?=.*; The rules version))(\d+)"
    )
    stated = [
        (path.name, int(number))
        for path in (*ROOT.glob("docs/**/*.md"), ROOT / "docs/bitcraps.cddl")
        for number in re.findall(pattern, path.read_text("utf-8"))
    ]
    assert stated
    assert [name for name, number in stated if number != NEWEST_RULES] == []
