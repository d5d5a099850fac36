"""The standings as the control API, the HTTP API and `bitcraps standings` report them."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Literal, TypeAlias

from node.errors import ErrorCode, OperatorError
from node.group.standings import Decision, HeldResult, Source, Standings, counted, merge, standings
from node.group.summary import Result, Status, Summary, summary_id

ID_CHARS = 16
"""The hexadecimal digits that name a result. With fewer, a forger could find a second result with
the same digits, and have it confirmed in place of the one that the player saw.
"""

ResultState: TypeAlias = Literal["played", "verified", "confirmed", "waiting", "rejected"]


@dataclass(frozen=True, slots=True, kw_only=True)
class ResultView:
    """One game's result, without its players.

    Attributes:
        id: The id by which the result is shown, confirmed or rejected.
        chain: The table id, in hexadecimal.
        name: The table's name.
        height: The height of the block that the result describes.
        time_ms: The time of that block, in milliseconds since the Unix epoch, or 0.
        status: "open", "roll_pending" or "ended". It is "continued" instead of "open" if the group
            has gone on to a later game.
        state: The result counts if this is "played", "verified" or "confirmed".
        verified: False if this node has only another node's word for the result.
        founders: The number of computers that made the dice when the game began.
        sender: The name of the player whose node sent the result, or "".
    """

    id: str
    chain: str
    name: str
    height: int
    time_ms: int
    status: str
    state: ResultState
    verified: bool
    founders: int
    sender: str


@dataclass(frozen=True, slots=True, kw_only=True)
class GroupView:
    """A group's id in hexadecimal, the name of its latest game, and how many games count."""

    id: str
    name: str
    games: int


@dataclass(frozen=True, slots=True, kw_only=True)
class StandingsReport:
    """The standings of one game and of its group.

    Attributes:
        group: The group.
        result: The game that `game` describes.
        game: The standings of that game.
        slots: The identity keys of that game's players in hexadecimal, in the order of their slots.
        history: The sum of all games of the group that count, including the current one.
        results: The results of the group, whether or not they count, oldest first.
        groups: All groups of this player.
        damaged: A message for each file that was skipped.
    """

    group: GroupView
    result: ResultView
    game: Standings
    slots: tuple[str, ...]
    history: Standings
    results: tuple[ResultView, ...]
    groups: tuple[GroupView, ...]
    damaged: tuple[str, ...]


def build_report(
    stored: Iterable[HeldResult],
    current: Summary | None,
    *,
    group: str = "",
    result: str = "",
    damaged: Sequence[str] = (),
) -> StandingsReport:
    """Return the standings of one game and of its group.

    Args:
        stored: The stored results of all groups.
        current: The latest state of the player's current table, if there is one.
        group: The name of a group, or the start of its id. By default, the current or latest one.
        result: The id of the result to show, or the whole id of a table whose result counts. By
            default, the group's current or latest game.
        damaged: Messages about files that were skipped.

    Raises:
        OperatorError: There are no results, or `group` or `result` does not name exactly one.
    """
    held = list(stored) if current is None else _with_current(list(stored), current)
    by_group: dict[bytes, list[HeldResult]] = {}
    for entry in held:
        by_group.setdefault(entry.summary.group, []).append(entry)
    counts = {group_id: counted(entries) for group_id, entries in by_group.items()}
    # The current game ranks as the latest one, even if another table has a later block.
    games = sorted(
        (entry for entries in counts.values() for entry in entries),
        key=lambda entry: (
            current is not None and entry.summary.chain_id == current.chain_id,
            entry.summary.time_ms,
        ),
    )
    latest = {entry.summary.group: entry for entry in games}
    shown = next((entry for entry in games if entry.summary.chain_id.hex() == result), None) or (
        find_result(held, result) if result else _latest_game(games, latest, group)
    )
    group_id = shown.summary.group

    def group_view(summary: Summary) -> GroupView:
        name = latest[summary.group].summary.name if summary.group in latest else summary.name
        return GroupView(id=summary.group.hex(), name=name, games=len(counts[summary.group]))

    names = {player.identity: player.name for entry in games for player in entry.summary.players}
    counting = {entry.id for entry in counts[group_id]}
    views = {
        entry.id: _result_view(entry, names.get(entry.sender, ""), counts=entry.id in counting)
        for entry in sorted(by_group[group_id], key=lambda entry: entry.summary.time_ms)
    }
    for entry in counts[group_id]:
        if entry.summary.status == Status.OPEN and entry is not latest[group_id]:
            views[entry.id] = replace(views[entry.id], status="continued")
    return StandingsReport(
        group=group_view(shown.summary),
        result=views[shown.id],
        game=standings([shown.summary]),
        slots=tuple(player.identity.hex() for player in shown.summary.players),
        history=standings([entry.summary for entry in counts[group_id]]),
        results=tuple(views.values()),
        groups=tuple(group_view(entry.summary) for entry in latest.values()),
        damaged=tuple(damaged),
    )


def find_result(held: Iterable[HeldResult], result: str) -> HeldResult:
    """Return the result with the id of a `ResultView`. Raises `OperatorError` if there is none."""
    for entry in held:
        if entry.id.hex()[:ID_CHARS] == result.lower():
            return entry
    raise OperatorError(
        f"there is no result {result[:40]!r}, or a later one has replaced it: "
        "`bitcraps standings --results` lists the ids",
        ErrorCode.NOT_FOUND,
    )


def _with_current(stored: Sequence[HeldResult], current: Summary) -> list[HeldResult]:
    """Merge the current table's state into the results. A stored one can be ahead of it."""
    live = HeldResult(summary_id(current), Result(current, b""), Source.OWN, Decision.NONE, b"")
    same_table = [entry for entry in stored if entry.summary.chain_id == current.chain_id]
    others = [entry for entry in stored if entry.summary.chain_id != current.chain_id]
    return [*others, *merge([*same_table, live])]


def _latest_game(
    games: Sequence[HeldResult], latest: dict[bytes, HeldResult], group: str
) -> HeldResult:
    if not games:
        raise OperatorError(
            "there are no results yet: open a table with `host`, or `join` one", ErrorCode.NOT_FOUND
        )
    if not group:
        return games[-1]
    matches = [
        entry for entry in latest.values() if entry.summary.name.casefold() == group.casefold()
    ] or [entry for group_id, entry in latest.items() if group_id.hex().startswith(group.lower())]
    if len(matches) != 1:
        raise OperatorError(
            f"{group[:40]!r} names {len(matches)} groups: "
            "use an id that `bitcraps standings --groups` lists",
            ErrorCode.NOT_FOUND,
        )
    return matches[0]


def _result_view(held: HeldResult, sender: str, *, counts: bool) -> ResultView:
    summary = held.summary
    state: ResultState = "verified" if counts else "waiting"
    if held.source == Source.OWN:
        state = "played"
    elif held.decision:
        state = "confirmed" if held.decision == Decision.CONFIRMED else "rejected"
    return ResultView(
        id=held.id.hex()[:ID_CHARS],
        chain=summary.chain_id.hex(),
        name=summary.name,
        height=summary.height,
        time_ms=summary.time_ms,
        status=summary.status.name.lower(),
        state=state,
        verified=held.is_verified,
        founders=len(summary.founders),
        sender=sender,
    )
