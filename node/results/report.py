"""The standings as the control API, the HTTP API and `bitcraps standings` report them."""

from collections.abc import Collection, Iterable, Sequence
from typing import Literal, TypeAlias

import msgspec

from node.errors import ErrorCode, OperatorError
from node.replica.names import name_key
from node.results.people import NO_LABELS, Labels, People
from node.results.standings import (
    Decision,
    HeldResult,
    Source,
    Standings,
    charges_player,
    counted,
    games_of,
    group_standings,
    merge,
    own_identity,
    own_names,
    standings,
)
from node.results.summary import Result, Status, Summary, summary_id
from node.texts import Text

ID_CHARS = 16
"""The number of hexadecimal digits in the id of a result, as the player sees it.

With fewer, a forger could find a second result with the same digits, and have it confirmed in place
of the one that the player saw.
"""

ResultState: TypeAlias = Literal["played", "verified", "confirmed", "waiting", "rejected"]
_VERDICTS = {
    "played": Text("result_played"),
    "verified": Text("result_verified"),
    "confirmed": Text("result_confirmed"),
    "waiting": Text("result_waiting"),
    "rejected": Text("result_rejected"),
}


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
            "waiting" (for the player's confirmation) or "rejected".
        trust: Sentences on where the result comes from, and on whether it counts.
    """

    id: str
    chain: str
    name: str
    height: int
    time_ms: int
    status: str
    state: ResultState
    trust: tuple[Text, ...]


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

    A game spans several tables if its players used Continue to move to a new one with their chips.

    Attributes:
        group: The group.
        result: The result of the game's last table.
        game: The standings of the game.
        tables: The game's tables, in the order of play.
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


def build_report(
    stored: Iterable[HeldResult],
    current: Summary | None,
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
            chain id of one of its tables that counts in the standings. By default, the group's
            current or latest game is shown.
        labels: The player's notes on whose devices are whose.
        damaged: Messages about files that were skipped.
        decided: The identity keys for which a bet has been decided at the current table.

    Raises:
        OperatorError: There are no results, or `group` or `result` does not name exactly one.
    """
    held = list(stored) if current is None else _with_current(list(stored), current)
    by_group: dict[bytes, list[HeldResult]] = {}
    for entry in held:
        by_group.setdefault(entry.summary.group, []).append(entry)
    me = own_identity(held)
    counts = {key: counted(entries, me) for key, entries in by_group.items()}
    # The current table ranks as the latest one, even if another has a later block.
    tables = sorted(
        (entry for entries in counts.values() for entry in entries),
        key=lambda entry: (
            current is not None and entry.summary.chain_id == current.chain_id,
            entry.summary.time_ms,
        ),
    )
    latest = {entry.summary.group: entry for entry in tables}
    shown = next((entry for entry in tables if entry.summary.chain_id.hex() == result), None) or (
        find_result(held, result) if result else _latest_table(tables, latest, group)
    )
    group_id = shown.summary.group
    counting = counts[group_id]

    def group_view(summary: Summary) -> GroupView:
        name = latest[summary.group].summary.name if summary.group in latest else summary.name
        return GroupView(
            id=summary.group.hex(), name=name, games=len(games_of(counts[summary.group]))
        )

    views = _result_views(by_group[group_id], counting, latest.get(group_id), me)
    games = games_of(counting)
    others = (entry for entry in counting if entry.summary.chain_id != shown.summary.chain_id)
    game = games_of([*others, shown])[-1]
    own = (entry for entry in by_group[group_id] if entry.source == Source.OWN)
    people = People([*own, *counting], labels, group_id)
    named = {entry.id: people.named(entry.summary) for entry in (*counting, shown)}
    is_current = current is not None and current.game == shown.summary.game
    totals = standings([named[entry.id] for entry in game], decided if is_current else ())
    aliases = dict(labels.aliases)
    new_devices = (
        NewDevice(player.identity.hex(), player.name, row.name)
        for entry in reversed(counting)
        for player, row in zip(entry.summary.players, named[entry.id].players, strict=True)
        if player.has_played and row.name != player.name and player.identity not in aliases
    )
    listed = {tables[-1].id for tables in games}
    listed |= {key for key, view in views.items() if view.state in {"waiting", "rejected"}}
    return StandingsReport(
        group=group_view(shown.summary),
        result=views[game[-1].id],
        game=totals,
        tables=tuple(_game_table(named[entry.id], views[entry.id], totals) for entry in game),
        history=group_standings([[named[entry.id] for entry in tables] for tables in games]),
        results=tuple(view for key, view in views.items() if key in listed),
        groups=tuple(group_view(entry.summary) for entry in latest.values()),
        damaged=tuple(damaged),
        new_devices=tuple(dict.fromkeys(new_devices)),
    )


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


def _with_current(stored: Sequence[HeldResult], current: Summary) -> list[HeldResult]:
    """Return the stored results together with `current`, the summary of the current table.

    If a stored result of the same table describes a later block than `current`, both are returned.
    """
    same_table = [entry for entry in stored if entry.summary.chain_id == current.chain_id]
    others = [entry for entry in stored if entry.summary.chain_id != current.chain_id]
    floor = next((entry.floor for entry in same_table if entry.source == Source.OWN), 0)
    result = Result(current, b"")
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
    counts: Sequence[HeldResult],
    latest: HeldResult | None,
    me: bytes,
) -> dict[bytes, ResultView]:
    """Return a `ResultView` for each of a group's game results, by result id, oldest first.

    Args:
        results: All results of the group.
        counts: The results that count in the standings.
        latest: The counted result of the group's latest table. Any other counted result whose
            table was still open is shown as superseded.
        me: The local player's identity key.
    """
    names = {player.identity: player.name for held in counts for player in held.summary.players}
    attended = {held.summary.chain_id for held in results if held.source == Source.OWN}
    counting, my_names = {held.id for held in counts}, own_names(results, me)
    views = {}
    for held in sorted(results, key=lambda held: held.summary.time_ms):
        summary = held.summary
        state: ResultState = "verified" if held.id in counting else "waiting"
        if held.source == Source.OWN:
            state = "played"
        elif held.decision:
            state = "confirmed" if held.decision == Decision.CONFIRMED else "rejected"
        sender = names.get(held.sender) or Text("result_unknown_sender")
        if summary.chain_id in attended:
            origin = Text("result_beyond_own", {"sender": sender})
        elif charges_player(summary, me, my_names):
            origin = Text("result_not_attended", {"sender": sender})
        else:
            origin = _dice_doubt(held, state, sender)
        is_superseded = summary.status == Status.OPEN and held.id in counting and held is not latest
        views[held.id] = ResultView(
            id=held.id.hex()[:ID_CHARS],
            chain=summary.chain_id.hex(),
            name=summary.name,
            height=summary.height,
            time_ms=summary.time_ms,
            status="superseded" if is_superseded else summary.status.name.lower(),
            state=state,
            trust=(_VERDICTS[state],) if state == "played" else (origin, _VERDICTS[state]),
        )
    return views


def _dice_doubt(held: HeldResult, state: ResultState, sender: str | Text) -> Text:
    """Return a sentence on how far to trust the dice of a game that this node did not play in."""
    if not held.is_verified:
        return Text("result_unverified", {"sender": sender})
    if (founders := len(held.summary.founders)) == 1:
        return Text("result_one_computer", {"sender": sender})
    if state == "verified":
        return Text("result_known_dice", {"sender": sender, "count": founders})
    return Text("result_unknown_dice", {"sender": sender, "count": founders})
