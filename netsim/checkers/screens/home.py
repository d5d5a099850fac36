"""Checks the standings and the earlier games on the Home screen."""

from collections.abc import Sequence

import msgspec
from msgspec.structs import replace

from netsim.checkers.consent import person_of
from netsim.checkers.nicknames import first_name
from netsim.checkers.screens.compare import Json
from netsim.checkers.standings import CountedGame, check_group, expect
from node.results.standings import PlayerStanding, Standings


def _name_of(row: PlayerStanding) -> str:
    return first_name(row.name).casefold()


def _owners_of_table(key: str, games: Sequence[CountedGame]) -> set[str]:
    """Return the names whose rows a computer shows as its own, because it was their table."""
    return {
        person_of(nickname).casefold()
        for game in games
        for identity, nickname in zip(game.table.ledger.identities, game.nicknames, strict=False)
        if identity.hex() == key and nickname.endswith(" (table)")
    }


def check_home_group(
    shown: Json, key: str, history: Standings, games: Sequence[CountedGame]
) -> None:
    """Check a `HomeGroup` on the computer with the identity `key`, which counts `games`.

    `history` is that computer's sum of these games, with the totals that Home does not show.

    Raises:
        InvariantViolationError: The message says what Home shows.
    """
    people = msgspec.convert(shown["people"], tuple[PlayerStanding, ...])
    check_group(replace(history, players=people), games)
    if own := [n for n, row in enumerate(people) if key in row.devices]:
        expect("its own row", shown["me"], own[0])
    owners = _owners_of_table(key, games)
    by_chain = {game.table.ledger.chain_id.hex(): game for game in games}
    for entry in (entry for entry in shown["games"] if entry["id"] in by_chain):
        game = by_chain[entry["id"]]
        game.check_standings()
        if rows := game.shown.players:
            expect("the number of a game's players", entry["players"], len(rows))
        net = sum(row.net for row in rows if key in row.devices or _name_of(row) in owners)
        expect("its winnings in a game", entry["net"], net)
        if entry["winners"] or game.table.has_ended:
            expect("a game's winners", sorted(entry["winners"]), game.winners())
