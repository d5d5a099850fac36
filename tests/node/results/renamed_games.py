"""Invented results of Ben's group, in which a key can have any name."""

from msgspec.structs import replace

from node.results.standings import Source
from tests.node.results.summaries import key_of, result_of

FOUNDERS = ("Ben", "Cy")


def game(height, nets):
    """Return a game of Ben and Cy. In `nets`, "Gina>Tina" is Gina's key under the name Tina."""
    names = dict.fromkeys(FOUNDERS, "") | {k.partition(">")[0]: k.partition(">")[2] for k in nets}
    by_key = dict.fromkeys(FOUNDERS, 0) | {k.partition(">")[0]: net for k, net in nets.items()}
    result = result_of(f"game {height}", by_key, height=height, founders=FOUNDERS)
    players = zip(result.summary.players, names.values(), strict=True)
    return with_players(result, [replace(each, name=name or each.name) for each, name in players])


def with_players(result, players):
    return replace(result, summary=replace(result.summary, players=tuple(players)))


def play(store, *games, source=Source.OWN):
    for nets in games:
        height = 10 + len(store.all())
        store.add(game(height, nets), source, b"" if source == Source.OWN else key_of("Cy"))
