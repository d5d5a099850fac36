"""The manifest: a table's exact description of a game from a package (PROTOCOL 17.4).

It is part of the table's parameters, so the table id covers it, and every proof contains it. It has
enough to show and to check rolls without the package, but never replaces the package's rules.
"""

import re
from collections.abc import Hashable, Iterator, Mapping, Sequence
from functools import cache, lru_cache, partial
from itertools import combinations_with_replacement, product
from typing import Annotated

from msgspec import Meta

from consensus.encoding import DecodeError, Record, Uint, decode_as, digest, encode
from node.game.dice import SIDES, draw_outcome, roll_dice, seed_for
from node.game.one_roll import BetFamily, OneRollRules, Outcomes, PayLine
from node.game.options import Chips, StakeLimits
from node.game.params import CHIPS_MAX
from node.game.parsing import tokenize
from node.game.rules import BetKey, CatalogEntry, GameRules

DICE_MAX = 5
"""Building a manifest tries every roll, and five dice have 7,776."""
OUTCOMES_MAX = 256
"""One byte holds the outcome of a roll."""
WEIGHTS_MAX = 1_000_000
"""The largest sum of the weights. Beyond it, the test of fairness would learn too slowly."""
LABEL_CHARS_MAX = 32
"""The longest name of a game, a version, an outcome or a bet. It fits on a phone's line."""
_GAME_NAME = re.compile(r"[a-z][a-z0-9-]*")
_PROBES = 64
"""The number of seeds with which a game's own function for a roll is compared with its manifest."""

_Byte = Annotated[int, Meta(ge=0, le=255)]


class Outcome(Record, frozen=True):
    """One possible result of a roll, and its relative probability."""

    name: str
    weight: Uint


class ManifestBet(Record, frozen=True):
    """One bet, whose stakes are multiples of `step`.

    `returns` lists what the bet in the game's `bet_catalog` can be worth after one roll, apart
    from nothing. Each amount has a little-endian bitmap of the outcomes that lead to it.
    """

    name: str
    number: _Byte
    step: Annotated[int, Meta(ge=1, le=CHIPS_MAX)]
    returns: tuple[tuple[Chips, bytes], ...]


class ManifestKind(Record, frozen=True):
    """The bets of one kind, which share their limits."""

    kind: _Byte
    name: str
    limits: StakeLimits
    bets: Annotated[tuple[ManifestBet, ...], Meta(min_length=1)]


class Manifest(Record, frozen=True):
    """A game from a package, under one set of house options.

    Attributes:
        name: The name of the game.
        version: The version of its package.
        options: Its encoded house options.
        dice: The number of dice, or 0 if an outcome is drawn.
        rolls: The outcome of each roll of the dice, in the order of `_rolls_of`.
    """

    name: str
    version: str
    options: bytes
    dice: Annotated[int, Meta(ge=0, le=DICE_MAX)]
    rolls: bytes
    outcomes: tuple[Outcome, ...]
    kinds: Annotated[tuple[ManifestKind, ...], Meta(min_length=1)]


class ManifestError(ValueError):
    """A game cannot have a manifest, or a manifest is invalid. The message gives the reason."""


def manifest_of(rules: GameRules, version: str) -> Manifest:
    """Describe a game's rules. Raises `ManifestError`, and whatever the rules raise."""
    if len(rules.outcome_names) != len(rules.outcome_weights):
        raise ManifestError("it needs one weight for each outcome")
    outcomes = tuple(map(Outcome, rules.outcome_names, rules.outcome_weights, strict=True))
    _check_outcomes(outcomes)
    dice = _dice_count(rules)
    kind_numbers = dict.fromkeys(key.kind for key in rules.bet_keys)
    catalog = {key: entry for entry in reversed(rules.bet_catalog()) for key, _ in entry.bets}
    kinds = tuple(_kind_of(rules, kind, catalog) for kind in sorted(kind_numbers))
    rolls = _outcomes_of_rolls(rules, dice) if dice else b""
    described = Manifest(rules.name, version, encode(rules.options), dice, rolls, outcomes, kinds)
    manifest = decode_manifest(encode(described))
    stand_in = stand_in_for(manifest)
    if any(rules.outcome(seed) != stand_in.outcome(seed) for seed in _probe_seeds()):
        raise ManifestError(
            f'an outcome must follow from roll_dice(seed, {dice}, "{rules.name}/dice") alone'
        )
    return manifest


def _probe_seeds() -> Iterator[bytes]:
    yield b"\xff" * 32  # No byte of it gives a die, so the hash tag matters.
    yield from (digest("probe", bytes((number,))) for number in range(_PROBES))


def _dice_count(rules: GameRules) -> int:
    weights = rules.outcome_weights
    if all(rules.outcome(seed) == draw_outcome(seed, weights) for seed in _probe_seeds()):
        return 0
    count = len(rules.outcome(bytes(32))[1])
    if not 1 <= count <= DICE_MAX:
        raise ManifestError(f"it must draw its outcomes, or roll 1 to {DICE_MAX} dice")
    return count


@cache
def _rolls_of(dice: int, *, is_ordered: bool) -> dict[tuple[int, ...], int]:
    """Return the position of each roll. Unless `is_ordered`, only ascending ones are listed."""
    faces = range(1, SIDES + 1)
    rolls = (
        product(faces, repeat=dice) if is_ordered else combinations_with_replacement(faces, dice)
    )
    return {roll: position for position, roll in enumerate(rolls)}


def _outcomes_of_rolls(rules: GameRules, dice: int) -> bytes:
    found = {roll: rules.outcome(seed_for(roll))[0] for roll in _rolls_of(dice, is_ordered=True)}
    weights, outcomes = rules.outcome_weights, [*found.values()]
    for index, (name, weight) in enumerate(zip(rules.outcome_names, weights, strict=True)):
        if outcomes.count(index) * sum(weights) != weight * len(outcomes):
            raise ManifestError(
                f"{outcomes.count(index)} of {len(outcomes)} rolls give the outcome {name!r}, "
                f"but its weight is {weight} of {sum(weights)}"
            )
    is_ordered = any(outcome != found[tuple(sorted(roll))] for roll, outcome in found.items())
    return bytes(found[roll] for roll in _rolls_of(dice, is_ordered=is_ordered))


def _kind_of(rules: GameRules, kind: int, catalog: Mapping[BetKey, CatalogEntry]) -> ManifestKind:
    option = rules.limit_option(kind)
    limits = getattr(rules.options, option) if option else StakeLimits(1, CHIPS_MAX)
    keys = (key for key in sorted(rules.bet_keys) if key.kind == kind)
    bets = tuple(_bet_of(rules, key, catalog.get(key)) for key in keys)
    return ManifestKind(kind, rules.kind_names[kind], limits, bets)


def _bet_of(rules: GameRules, key: BetKey, entry: CatalogEntry | None) -> ManifestBet:
    if not all(0 <= part <= 255 for part in key):
        raise ManifestError(f"the kind and number of {rules.bet_name(key)!r} must be 0 to 255")
    if entry is None:  # A bet can only move there.
        return ManifestBet(rules.bet_name(key), key.number, 1, ())
    step = rules.exposure(entry.board, key, 0).unit
    bets, bitmaps = dict(entry.bets), dict[int, int]()
    for outcome in range(len(rules.outcome_names)):
        rows = [row for row in rules.settle(entry.board, bets, outcome) if row.before == key]
        if chips := sum(row.returned + row.left for row in rows) if rows else bets[key].stake:
            bitmaps[chips] = bitmaps.get(chips, 0) | 1 << outcome
    returns = tuple(
        (chips, bitmap.to_bytes((bitmap.bit_length() + 7) // 8, "little"))
        for chips, bitmap in sorted(bitmaps.items())
    )
    return ManifestBet(rules.bet_name(key), key.number, step, returns)


@lru_cache(maxsize=16)
def decode_manifest(data: bytes) -> Manifest:
    """Decode a manifest from any source, and check all that is shown. Raises `ManifestError`."""
    try:
        manifest = decode_as(data, Manifest)
    except DecodeError as error:
        raise ManifestError(f"its manifest is malformed: {error}") from None
    _check_outcomes(manifest.outcomes)
    labels = [manifest.name, manifest.version, *(each.name for each in manifest.outcomes)]
    for kind in manifest.kinds:
        labels += kind.name, *(bet.name for bet in kind.bets)
    for label in labels:
        if not (label.isprintable() and label.strip() and len(label) <= LABEL_CHARS_MAX):
            raise ManifestError(
                f"{label[: 2 * LABEL_CHARS_MAX]!r} is not a name of 1 to {LABEL_CHARS_MAX} "
                "printable characters"
            )
    if not _GAME_NAME.fullmatch(manifest.name):
        raise ManifestError("its name must be a lowercase letter, then letters, digits or hyphens")
    _check_bets(manifest)
    sizes = (len(_rolls_of(manifest.dice, is_ordered=each)) for each in (False, True))
    is_complete = len(manifest.rolls) in sizes if manifest.dice else not manifest.rolls
    if not is_complete or max(manifest.rolls, default=0) >= len(manifest.outcomes):
        raise ManifestError("its manifest does not give each roll an outcome")
    return manifest


def _has_repeats(items: Sequence[Hashable]) -> bool:
    return len(dict.fromkeys(items)) < len(items)


def _check_outcomes(outcomes: Sequence[Outcome]) -> None:
    if not 2 <= len(outcomes) <= OUTCOMES_MAX or _has_repeats([each.name for each in outcomes]):
        raise ManifestError(f"it needs 2 to {OUTCOMES_MAX} outcomes with different names")
    weights = [each.weight for each in outcomes]
    if any(type(each) is not int or each < 1 for each in weights) or sum(weights) > WEIGHTS_MAX:
        raise ManifestError(
            f"its weights must be positive integers, {WEIGHTS_MAX:,} in all at most"
        )


def _check_bets(manifest: Manifest) -> None:
    keys = [(kind.kind, bet.number) for kind in manifest.kinds for bet in kind.bets]
    names = [bet.name for kind in manifest.kinds for bet in kind.bets]
    kinds = [kind.kind for kind in manifest.kinds]
    if _has_repeats(keys) or _has_repeats(names) or _has_repeats(kinds):
        raise ManifestError("two of its bets have the same name or key")
    for name in names:
        # Every JavaScript object has a member `constructor`, and the page keeps stakes in objects.
        if " ".join(tokenize(name)) != name or not name[0].isalnum() or name == "constructor":
            raise ManifestError(f"the bet {name!r} needs a name of lowercase words and numbers")


class _NoOptions(Record, frozen=True):
    limits: StakeLimits = StakeLimits(1, CHIPS_MAX)


def stand_in_for(manifest: Manifest) -> GameRules:
    """Return rules with the manifest's rolls and names. They must settle no bet: all would lose."""
    names = tuple(each.name for each in manifest.outcomes)
    weights = tuple(each.weight for each in manifest.outcomes)
    outcomes = Outcomes(names, weights, partial(_roll, manifest) if manifest.dice else None)
    losses, families = (None,) * len(names), {}
    for kind in manifest.kinds:
        lines = {bet.number: PayLine(bet.name, losses) for bet in kind.bets}
        families[kind.kind] = BetFamily(kind.name, "", "", "limits", lines)
    return OneRollRules(manifest.name, outcomes, families, options=_NoOptions())


def _roll(manifest: Manifest, seed: bytes) -> tuple[int, tuple[int, ...]]:
    faces = roll_dice(seed, manifest.dice, f"{manifest.name}/dice")
    is_ordered = len(manifest.rolls) == SIDES**manifest.dice
    positions = _rolls_of(manifest.dice, is_ordered=is_ordered)
    return manifest.rolls[positions[faces if is_ordered else tuple(sorted(faces))]], faces


@lru_cache(maxsize=16)
def is_drawn(rules: GameRules) -> bool:
    """Return True if a game with a manifest draws its outcomes instead of rolling dice."""
    return not _dice_count(rules)


def outcome_index(rules: GameRules, dice: Sequence[int]) -> int:
    """Return the outcome of a roll of a game with a manifest."""
    return dice[0] if is_drawn(rules) else rules.outcome(seed_for(dice))[0]
