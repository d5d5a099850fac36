"""The standings as the control API, the HTTP API and `bitcraps standings` report them."""

from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import Literal, TypeAlias

import msgspec
from msgspec.structs import replace

from node.errors import ErrorCode, OperatorError
from node.replica.names import name_key
from node.results.branches import WHOLE_GAME_VERSION, ResultState, Tally
from node.results.order import interleave
from node.results.people import KEY_CHARS, NO_LABELS, Labels, People
from node.results.standings import (
    Decision,
    HeldResult,
    Source,
    Standings,
    charges_player,
    games_of,
    group_standings,
    merge,
    own_identity,
    own_keys,
    own_names,
    standings,
)
from node.results.summary import Match, Result, Status, Summary, summary_id
from node.texts import Text

ID_CHARS = 16
"""The number of hexadecimal digits in the id of a result, as the player sees it.

With fewer, a forger could find a second result with the same digits, and have it confirmed in place
of the one that the player saw.
"""

NoWinner: TypeAlias = Literal["", "unfinished", "disputed"]
_VERDICTS = {
    "played": Text("result_played"),
    "verified": Text("result_verified"),
    "confirmed": Text("result_confirmed"),
    "waiting": Text("result_waiting"),
    "rejected": Text("result_rejected"),
    "replaced": Text("result_replaced"),
}
UNCOUNTED = frozenset({"waiting", "rejected", "replaced"})
"""The states of results that the standings leave out."""


class ResultView(msgspec.Struct, frozen=True, kw_only=True):
    """One table's result, without its players.

    Attributes:
        id: The id by which the result is shown, confirmed or rejected.
        chain: The table id, in hexadecimal.
        name: The table's name.
        height: The height of the block that the result describes.
        time_ms: The time of that block, in milliseconds since the Unix epoch, or 0.
        status: "open", "roll_pending" or "ended". It is "superseded" instead of "open" if the group
            has gone on to a later table.
        state: "played", "verified" or "confirmed" if the result counts in the standings; otherwise
            "waiting" (for the player's confirmation), "rejected", or "replaced" (by another table
            of its game).
        trust: Sentences on where the result comes from, and on whether it counts.
        no_winner: Why a match that is over has no winner: it was "unfinished", or is "disputed" by
            other computers that finished it separately. Otherwise "".
    """

    id: str
    chain: str
    name: str
    height: int
    time_ms: int
    status: str
    state: ResultState
    trust: tuple[Text, ...]
    no_winner: NoWinner = ""


class GameTable(msgspec.Struct, frozen=True, kw_only=True):
    """The result of one of the tables at which a game was played, with each member's part in it.

    `rows` and `nets` are indexed by the member's slot at this table. `rows` has the member's index
    in the game's standings, or None if they have not played in the game. `nets` has the chips that
    the member has won at this table, or lost if negative.
    """

    result: ResultView
    rows: tuple[int | None, ...]
    nets: tuple[int, ...]


class GroupView(msgspec.Struct, frozen=True, kw_only=True):
    """A group of players who share standings across games, as a report lists it.

    `id` is in hexadecimal, and `name` is the name of the group's latest game. `games` is the number
    of games that count in its standings.
    """

    id: str
    name: str
    games: int


class NewDevice(msgspec.Struct, frozen=True):
    """A device that has played under a known person's `name`, but counts in a `row` of its own.

    `device` is its identity key, in hexadecimal.
    """

    device: str
    name: str
    row: str


class StandingsReport(msgspec.Struct, frozen=True, kw_only=True):
    """The standings of one game, and the overall standings of the group that played it.

    Attributes:
        group: The group.
        result: The result of the game's last table.
        game: The standings of the game.
        tables: The table that has the game. A game from before rules version 17 can be the sum of
            several, in the order of play.
        other_tables: The ids of the game's other tables at which this node has been.
        history: The overall standings: the sum of the group's games, including the current one.
            Results that this node does not trust, or that the player rejected, are left out.
        results: The last table's result for each game in `history`, and all results that are left
            out of it; oldest first.
        groups: All groups of this player.
        damaged: A message for each damaged file that was skipped.
        new_devices: The rows of `history` that the player can merge with `SetAlias`.
    """

    group: GroupView
    result: ResultView
    game: Standings
    tables: tuple[GameTable, ...]
    history: Standings
    results: tuple[ResultView, ...]
    groups: tuple[GroupView, ...]
    damaged: tuple[str, ...]
    new_devices: tuple[NewDevice, ...]
    other_tables: tuple[str, ...] = ()


def build_report(
    stored: Iterable[HeldResult],
    current: Result | None,
    *,
    group: str = "",
    result: str = "",
    labels: Labels = NO_LABELS,
    damaged: Sequence[str] = (),
    decided: Collection[bytes] = (),
) -> StandingsReport:
    """Return the standings of one game and of its group.

    Args:
        stored: The stored results of all groups.
        current: The latest state of the player's current table, if there is one.
        group: The name of a group, or the start of its id. By default, the current or latest one.
        result: Selects the game to show. It is the id of one of the game's results, or the full
            chain id of one of its tables whose result is accepted. By default, the group's
            current or latest game is shown.
        labels: The player's notes on whose devices are whose.
        damaged: Messages about files that were skipped.
        decided: The identity keys for which a bet has been decided at the current table.

    Raises:
        OperatorError: There are no results, or `group` or `result` does not name exactly one.
    """
    held = list(stored) if current is None else _with_current(list(stored), current)
    by_group = _by_group(held)
    me = own_identity(held)
    tallies = {key: Tally(entries, me, labels.choices) for key, entries in by_group.items()}
    current_game = current and (current.summary.group, current.summary.game)
    # The current game ranks as the latest one, even if another has a later block.
    tables = sorted(
        interleave((tally.counted for tally in tallies.values()), lambda e: e.summary.time_ms),
        key=lambda entry: (entry.summary.group, entry.summary.game) == current_game,
    )
    latest = {entry.summary.group: entry for entry in tables}
    shown = _find_shown(held, tallies, result) if result else _latest_table(tables, latest, group)
    group_id = shown.summary.group
    if labels.served_game(group_id, shown.summary.game):  # It counts with no other game.
        by_group[group_id] = [e for e in by_group[group_id] if e.summary.game == shown.summary.game]
        tallies[group_id] = Tally(by_group[group_id], me, labels.choices)
    tally = tallies[group_id]
    counting = tally.counted

    def group_view(summary: Summary) -> GroupView:
        name = latest[summary.group].summary.name if summary.group in latest else summary.name
        return GroupView(
            id=summary.group.hex(), name=name, games=len(games_of(tallies[summary.group].counted))
        )

    views = _result_views(by_group[group_id], tally, latest.get(group_id), me)
    games = games_of(counting)
    others = (entry for entry in counting if entry.summary.chain_id != shown.summary.chain_id)
    is_whole = shown.summary.rules_version >= WHOLE_GAME_VERSION
    game = [shown] if is_whole else games_of([*others, shown])[-1]
    own = [entry for entry in by_group[group_id] if entry.source == Source.OWN]
    left = (entry.summary for entry in own if entry.id not in views)
    people = People([*own, *counting], labels, group_id)
    named = {entry.id: people.named(entry.summary) for entry in (*counting, shown)}
    is_current = current is not None and current.summary.chain_id == shown.summary.chain_id
    totals = standings([named[entry.id] for entry in game], decided if is_current else ())
    aliases = dict(labels.aliases)
    new_devices = (
        NewDevice(player.identity.hex(), player.name, row.name)
        for entry in reversed(counting)
        for player, row in zip(entry.summary.players, named[entry.id].players, strict=True)
        if player.has_played and row.name != player.name and player.identity not in aliases
        if row.name == people.name_of(player.identity, player.name, entry.summary.game)
    )
    listed = {tables[-1].id for tables in games}
    listed |= {key for key, view in views.items() if view.state in UNCOUNTED}
    return StandingsReport(
        group=group_view(shown.summary),
        result=views[game[-1].id],
        game=totals,
        tables=tuple(_game_table(named[entry.id], views[entry.id], totals) for entry in game),
        history=group_standings(
            [[named[entry.id] for entry in each] for each in games], tally.void
        ),
        results=tuple(view for key, view in views.items() if key in listed),
        groups=tuple(group_view(entry.summary) for entry in latest.values()),
        damaged=tuple(damaged),
        new_devices=tuple(dict.fromkeys(new_devices)),
        other_tables=tuple(each.chain_id.hex() for each in left if each.game == shown.summary.game),
    )


def _by_group(held: Iterable[HeldResult]) -> dict[bytes, list[HeldResult]]:
    groups: dict[bytes, list[HeldResult]] = {}
    for entry in held:
        groups.setdefault(entry.summary.group, []).append(entry)
    return groups


def _find_shown(held: Sequence[HeldResult], tallies: dict[bytes, Tally], result: str) -> HeldResult:
    """Return the result with an id, or the one that counts for the game of a table id."""
    accepted = (entry for tally in tallies.values() for entry in tally.accepted)
    table = next((entry for entry in accepted if entry.summary.chain_id.hex() == result), None)
    found = table or find_result(held, result)
    game = tallies[found.summary.group].games[found.summary.game]
    return (game.chosen or found) if table or found.id not in game.states else found


def _game_table(summary: Summary, result: ResultView, totals: Standings) -> GameTable:
    rows = {name_key(row.name): index for index, row in enumerate(totals.players)}
    return GameTable(
        result=result,
        rows=tuple(rows.get(name_key(player.name)) for player in summary.players),
        nets=tuple(player.net for player in summary.players),
    )


def find_result(held: Iterable[HeldResult], result: str) -> HeldResult:
    """Return the game result whose displayed id (`ResultView.id`) is `result`.

    Raises `OperatorError` if `held` has no such result.
    """
    for entry in held:
        if entry.id.hex()[:ID_CHARS] == result.lower():
            return entry
    raise OperatorError(
        f"there is no result {result[:40]!r}, or a later one has replaced it",
        ErrorCode.NOT_FOUND,
        hint="`bitcraps standings --results` lists the ids",
    )


def _with_current(stored: Sequence[HeldResult], result: Result) -> list[HeldResult]:
    """Return the stored results together with `result`, that of the current table.

    If a stored result of the same table describes a later block than `result`, both are returned.
    """
    current = result.summary
    same_table = [entry for entry in stored if entry.summary.chain_id == current.chain_id]
    others = [entry for entry in stored if entry.summary.chain_id != current.chain_id]
    floor = 0
    if own := next((entry for entry in same_table if entry.source == Source.OWN), None):
        floor, result = own.floor, replace(result, follows=own.result.follows)
    me = own_identity(stored)
    live = HeldResult(summary_id(current), result, Source.OWN, Decision.NONE, me, floor)
    return [*others, *merge([*same_table, live])]


def _latest_table(
    games: Sequence[HeldResult], latest: dict[bytes, HeldResult], group: str
) -> HeldResult:
    if not games:
        raise OperatorError(Text("no_results_yet"), ErrorCode.NOT_FOUND)
    if not group:
        return games[-1]
    matches = [
        entry for entry in latest.values() if entry.summary.name.casefold() == group.casefold()
    ] or [entry for group_id, entry in latest.items() if group_id.hex().startswith(group.lower())]
    if len(matches) != 1:
        raise OperatorError(
            f"{group[:40]!r} names {len(matches)} groups",
            ErrorCode.NOT_FOUND,
            hint="use an id that `bitcraps standings --groups` lists",
        )
    return matches[0]


def _result_views(
    results: Sequence[HeldResult],
    tally: Tally,
    latest: HeldResult | None,
    me: bytes,
) -> dict[bytes, ResultView]:
    """Return a `ResultView` for each of a group's game results, by result id, oldest first.

    Args:
        results: All results of the group.
        tally: Which of them count. Those that have no state get no view.
        latest: The counted result of the group's latest table. Any other counted result whose
            table was still open is shown as superseded.
        me: The local player's identity key.
    """
    counts = tally.counted
    own_last = sorted(tally.accepted, key=lambda held: held.source)
    names = {player.identity: player.name for held in own_last for player in held.summary.players}
    attended = {held.summary.chain_id for held in results if held.source == Source.OWN}
    counting, my_names = {held.id for held in counts}, own_names(results, me)
    my_keys = own_keys(results, me)
    views = {}
    for held in sorted(results, key=tally.order.key):
        summary, game = held.summary, tally.games[held.summary.game]
        if (state := tally.state_of(held)) is None:
            continue
        sender = names.get(held.sender) or Text("result_unknown_sender")
        caveats: list[Text] = []
        if held.is_verified and (held.result.origins or game.is_elsewhere(held)):
            caveats += _dice_makers(game.branch_of(held), names)
        if summary.chain_id in attended:
            origin = Text("result_beyond_own", {"sender": sender})
        elif held.is_verified and attended.intersection(dict(held.result.origins)):
            origin = Text("result_continued", {"sender": sender})
        elif charges_player(summary, my_keys, my_names):
            origin = Text("result_not_attended", {"sender": sender})
        else:
            origin = _dice_doubt(held, state, sender)
        if state in UNCOUNTED and game.takes_more_than_bets(held):
            caveats.append(Text("result_takes_chips"))
        is_followed = held.id in counting and held is not latest
        is_superseded = summary.status == Status.OPEN and is_followed
        no_winner: NoWinner = ""
        if held.result.match == Match.UNFINISHED:
            no_winner = "unfinished" if is_followed or summary.status == Status.ENDED else ""
        elif game.is_disputed(held):
            no_winner = "disputed"
        views[held.id] = ResultView(
            id=held.id.hex()[:ID_CHARS],
            chain=summary.chain_id.hex(),
            name=summary.name,
            height=summary.height,
            time_ms=summary.time_ms,
            status="superseded" if is_superseded else summary.status.name.lower(),
            state=state,
            trust=(*(() if state == "played" else (origin, *caveats)), _VERDICTS[state]),
            no_winner=no_winner,
        )
    return views


def _dice_makers(branch: Sequence[HeldResult], names: dict[bytes, str]) -> Iterator[Text]:
    """Name the founders of the tables of a branch, by the `names` that this node knows."""
    for founders in dict.fromkeys(held.summary.founders for held in branch):
        makers = sorted(names.get(key) or key.hex()[:KEY_CHARS] for key in founders)
        if len(makers) == 1:
            yield Text("result_house_dice", {"name": makers[0]})
        else:
            yield Text("result_dice_makers", {"names": tuple(makers)})


def _dice_doubt(held: HeldResult, state: ResultState, sender: str | Text) -> Text:
    """Return a sentence on how far to trust the dice of a game that this node did not play in."""
    if not held.is_verified:
        return Text("result_unverified", {"sender": sender})
    if (founders := len(held.summary.founders)) == 1:
        return Text("result_one_computer", {"sender": sender})
    if state == "verified":
        return Text("result_known_dice", {"sender": sender, "count": founders})
    return Text("result_unknown_dice", {"sender": sender, "count": founders})
