"""What nodes went through in an evening: what each said of its runs, or its runs played again.

A node that was killed said it too, but for a moment. What it said is no second truth: the same observer sees
a run that is played again, and must come to the same.
"""

from collections.abc import Iterable, Sequence

import msgspec

from node.analysis.run_cache import RecordedRun, map_runs_cached
from node.analysis.sources import Divergence, Recording, RunStarts, Step, play, within
from node.recording.entries import Entry, Input
from node.recording.playback import Playback
from node.recording.ring_buffer import Gap
from node.recording.run_summary import STILL_MS, NodeReport, Observer, RunReport, decode_account

LOST = "lost"
"""How a run ends where the rest of it cannot be read or played again."""
LATE_BLOCKS_MIN = 5
"""Who is late less often is nobody's trouble."""


def account_of(
    source: Recording, since_ms: int | None = None, until_ms: int | None = None
) -> NodeReport:
    """Return what the node of a recording went through in some time of the day."""
    (account,) = accounts_of([source], since_ms, until_ms)
    return account


def accounts_of(
    sources: Sequence[Recording],
    since_ms: int | None = None,
    until_ms: int | None = None,
    *,
    replays: bool = False,
) -> list[NodeReport]:
    """Return the account of each node.

    Runs of which it said nothing are played again, evenings of which only a part is asked for, and all if this `replays`.
    """
    nodes = [
        [(run, None if replays else run.of.told()) for run in source.runs(since_ms, until_ms)]
        for source in sources
    ]
    unknown = [run.of for runs in nodes for run, told in runs if not run.is_cut and told is None]
    found = map_runs_cached("account", account_of_run, unknown, plays=True)
    accounts = []
    for runs in nodes:
        account, last = NodeReport(), None
        for run, told in runs:
            if run.is_cut:
                played = _observed(run.of.read(), since_ms, until_ms)
            elif told is None:
                played = decode_account(next(found), ReplayedReports)
            else:
                played = ReplayedReports(told, [])
            for one in played.evenings:
                if (since_ms is None or one.first[1] >= since_ms) and (
                    until_ms is None or one.last[1] <= until_ms
                ):
                    _go_on(account, one, last)
                    last = one.last
            account.gaps += played.gaps
        accounts.append(account)
    return accounts


def _go_on(account: NodeReport, later: RunReport, last: tuple[int, int] | None) -> None:
    """Add what came next at a node; `last` are both clocks at the end of what was before."""
    account.go_on(later.account, same_process=later.goes_on)
    if later.goes_on and last is not None:
        jump_ms = (later.first[1] - last[1]) - (later.first[0] - last[0])
        if abs(jump_ms) >= STILL_MS:
            account.still.append((last[1], jump_ms))


class ReplayedReports(msgspec.Struct, array_like=True):
    """What comes out when a run is played again, and what of it could not be."""

    evenings: list[RunReport]
    gaps: list[str]


def account_of_run(run: RecordedRun) -> bytes:
    """Return the encoded `ReplayedReports` of a run."""
    return msgspec.msgpack.encode(_observed(run.read()))


def _observed(
    entries: Iterable[Entry | Gap], since_ms: int | None = None, until_ms: int | None = None
) -> ReplayedReports:
    """Play a run again, and tell of some time of it."""
    observer: Observer | None = None
    gaps = []

    def look(_played: Playback, given: Input) -> None:
        if observer is not None and given.mono_ms >= observer.look_ms:
            observer.look(given.mono_ms)

    for told in play(within(entries, since_ms, until_ms), look):
        match told:
            case RunStarts(begun, played):
                observer = Observer(played.replica, goes_on=bool(begun.goes_on))
            case Step(_, given, effects) if observer is not None:
                if since_ms is not None and given.wall_ms >= since_ms:
                    since_ms = None
                    observer.forget()
                observer.take(
                    given.kind, given.mono_ms, given.wall_ms, given.given, effects, given.error
                )
            case Divergence(_, error):
                gaps.append(str(error))
            case Gap(where, why):
                gaps.append(f"{where}: {why}")
            case _:
                pass
    evenings = [] if observer is None else observer.end()
    if gaps and evenings and evenings[-1].account.runs[-1].end is None:
        evenings[-1].account.runs[-1].end = LOST
    return ReplayedReports(evenings, gaps)


def slow_voters(accounts: Sequence[NodeReport]) -> dict[int, list[int]]:
    """Return who answered late while others did not, and in milliseconds how late at each such block."""
    slow: dict[int, list[int]] = {}
    for account in accounts:
        for slot, late_ms in account.late_ms.items():
            if late_ms.total() >= max(LATE_BLOCKS_MIN, len(slow.get(slot, ()))):
                slow[slot] = sorted(late_ms.elements())
    return dict(sorted(slow.items()))
