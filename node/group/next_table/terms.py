"""The terms of a table: its name, its rules, and what it takes over (PROTOCOL 15.4)."""

from collections.abc import Collection, Iterable
from functools import lru_cache

from msgspec.structs import replace

from consensus.encoding import DecodeError
from node.game.params import CHIPS_MAX, GameParams, decode_params, encode_params, with_newest_rules
from node.game.registry import rules_of_table, validate_params
from node.game.versions import NEWEST_RULES
from node.group.presence import Presence, Terms
from node.replica.genesis import MEMBERS_MAX, Descriptor, color_order
from node.replica.names import validate_name
from node.results.summary import PlayerResult


def continuing_terms(descriptor: Descriptor, chain_id: bytes, *, is_hall: bool = False) -> Terms:
    """Return the terms for continuing a table's game at a new table, under the same rules.

    Pass `is_hall=True` if the validators have made the table a hall. The new one starts as a hall.
    """
    params = decode_params(descriptor.params)
    params = replace(params, barred=(), hall=params.hall | is_hall)
    game = descriptor.continues or chain_id
    return Terms(descriptor.name, encode_params(params), descriptor.keeps_stacks, game)


def new_game_terms(terms: Terms, *, keeps_stacks: bool) -> Terms:
    """Return the terms of a new game with the house rules of `terms`, under the newest rules."""
    return Terms(terms.name, with_newest_rules(terms.params), int(keeps_stacks))


@lru_cache(maxsize=2 * MEMBERS_MAX)
def validate_terms(terms: Terms) -> str | None:
    """Return why a new game cannot have these terms, or None. House edges are not checked."""
    try:
        params = decode_params(terms.params)
    except DecodeError as error:
        return f"they cannot be decoded: {error}"
    if terms.continues or params.barred:
        return "they continue another game"
    if params.rules_version != NEWEST_RULES:
        return f"a new game needs rules version {NEWEST_RULES}, not {params.rules_version}"
    if params.buy_in < 1:
        return "the buy-in must be at least 1, or nobody could bet"
    rules = rules_of_table(params)
    return rules if isinstance(rules, str) else validate_params(params, 1)


def with_valid_terms(
    presence: Presence, continuing: Terms, names: Collection[str] = ()
) -> Presence:
    """Return a peer's status message, without its consent if the peer agreed to invalid terms.

    The consent is the peer's agreement to start a next table, and the terms are that table's name
    and rules. They are valid if they equal `continuing`, the terms for continuing the current game,
    or if they describe a valid new game with the same name or with one of `names`.
    """
    for terms in (consent.terms for consent in presence.consent):
        is_new_game = terms.name in {continuing.name, *names} and validate_terms(terms) is None
        if not (is_new_game or terms == continuing):
            return replace(presence, consent=())
    return presence


def has_rules(descriptor: Descriptor, terms: Terms) -> bool:
    """Return True if the table in `descriptor` has the game parameters that `terms` specify.

    Some values may differ, because they are filled in only when the table is created: the keys that
    may not join, and the bank if it had to be reduced to keep the total of chips within its limit.
    """
    try:
        params = decode_params(descriptor.params)
    except DecodeError:
        return False
    return params == params_for(terms, descriptor.stacks, params.barred)


def params_for(
    terms: Terms, stacks: Collection[int], barred: tuple[bytes, ...]
) -> GameParams | None:
    """Return the game parameters of a new table, or None if they would be invalid.

    They are the parameters in `terms`, with the barred keys filled in. The bank is reduced if it
    and the opening `stacks` together would exceed `CHIPS_MAX`.
    """
    params = decode_params(terms.params)
    bank = min(params.bank, CHIPS_MAX - sum(stacks))
    params = replace(params, bank=bank, barred=barred)
    return None if bank < 0 or validate_params(params, len(stacks)) else params


def people_after(descriptor: Descriptor, players: Iterable[PlayerResult]) -> list[str]:
    """Return the players' names in an order that keeps their display colors at the next table.

    `descriptor` and `players` are those of the table that is being left.
    """
    # The result can come from a state that a sole founder has forged, with any names in it.
    names = (player.name for player in players if validate_name("name", player.name) is None)
    return list(color_order(descriptor, names).values())
