"""Find out when phones were away, what that cost them, and which were refused.

A phone is away while no recorded node is connected to it. A node cannot see why a phone does not
answer, so the texts say only how the contact ended.
"""

from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from statistics import median_low
from typing import NamedTuple

from node.analysis.computer_faults import find_network_changes
from node.analysis.incidents import CONNECT_MS, Incident, Kind, Table
from node.analysis.node_faults import absences
from node.analysis.periods import split_where
from node.recording.notes import (
    PINGS_MAX,
    Contact,
    Moved,
    PhonesChanged,
    PhonesRefused,
    Rolled,
    TapsLate,
    unpack_slots,
)
from node.recording.run_summary import LOST
from node.texts import outline_of, some_names
from node.time_format import format_duration, format_time
from node.views.wording import plural

AWAY_MS_MIN = 5_000
"""A shorter absence, such as that of a page that reloads, is not reported."""
TOGETHER_MS = 5_000
"""Phones that a node loses within this time of each other form one incident."""
RESEND_MS = 6_000
"""A tap that waited for the connection is decided within this time of the phone's return."""
INCIDENTS_MAX = 8
"""The most incidents of each kind. The last one then has the totals of the shorter absences."""
_HOW = {
    Contact.SILENT: "stopped answering {host}'s node",
    Contact.BROKEN: "lost the connection to {host}'s node",
    Contact.CLOSED: "disconnected from {host}'s node in order, as a hidden or closed page does",
    None: "lost {host}'s node, which was not running",
}


class _Event(NamedTuple):
    """A change at the node `host`. A `contact` of None means that the node itself went away."""

    ms: int
    host: int
    contact: Contact | None
    phones: Sequence[int] | None = None
    """None stands for all phones of the node."""


@dataclass(slots=True)
class _Absence:
    phone: int
    cause: _Event
    stayed: int
    """The number of phones that the same node still had."""
    end_ms: int
    new_host: int | None = None

    @property
    def length_ms(self) -> int:
        return self.end_ms - self.cause.ms

    @property
    def has_moved(self) -> bool:
        return self.new_host not in {None, self.cause.host}

    @property
    def is_notable(self) -> bool:
        """False for a page that reloads, or that goes back to its own node after a failover."""
        was_forced = self.cause.contact in {None, Contact.SILENT}
        return self.length_ms >= AWAY_MS_MIN or (self.has_moved and was_forced)


def find_absent_phones(table: Table) -> Iterator[Incident]:
    """Yield a bounded number of incidents that cover all absences and failovers of phones."""
    costs = _Costs(table)
    by_cause = defaultdict[object, list[_Absence]](list)
    for each in _absences(table):
        by_cause[each.cause.host, each.cause.contact].append(each)
    by_kind = defaultdict[Kind, list[list[_Absence]]](list)
    for alike in by_cause.values():
        kind = Kind.PHONE_LEFT if alike[0].cause.contact is Contact.CLOSED else Kind.PHONE_AWAY
        by_kind[kind] += split_where(
            alike, lambda group, each: each.cause.ms - group[0].cause.ms > TOGETHER_MS
        )
    for kind, groups in by_kind.items():
        groups.sort(key=lambda group: -sum(each.length_ms for each in group))
        shown = len(groups) if len(groups) <= INCIDENTS_MAX else INCIDENTS_MAX - 1
        for group in groups[:shown]:
            yield _incident(kind, group, [*_describe(table, group), *costs.describe(group)])
        if rest := [each for group in groups[shown:] for each in group]:
            text = f"{_phones(table, rest)} had {len(rest):,} more absences, of {_lengths(rest)}"
            yield _incident(kind, rest, [text, *costs.describe(rest)])


def _events(table: Table) -> Iterator[_Event]:
    for host, traffic in table.traffic.items():
        for ms, note in traffic.notes_of(PhonesChanged):
            yield _Event(max(0, ms - note.ago_ms), host, note.contact, unpack_slots(note.slots))
        yield from (_Event(ms, host, Contact.DONE) for ms, _ in traffic.notes_of(Moved))
        report = table.recorded[host]
        for start_ms, end_ms in absences(table, report):
            if end_ms - start_ms >= AWAY_MS_MIN or any(
                run.since_ms == end_ms for run in report.runs
            ):
                yield _Event(start_ms, host, None)
        for run, later in zip(report.runs, (*report.runs[1:], None), strict=True):
            # Unless the node's end follows at once, nothing more is known about its phones.
            if run.end == LOST and not (later and later.until_ms - run.until_ms < AWAY_MS_MIN):
                yield _Event(run.until_ms, host, Contact.DONE)


def _absences(table: Table) -> list[_Absence]:
    """Return the absences in order. A failover without a gap is one of length 0."""
    connected = defaultdict[int, set[int]](set)
    ongoing: dict[int, _Absence] = {}
    found = []
    for event in sorted(_events(table), key=lambda event: event.ms):
        own = connected[event.host]
        phones = set(own if event.phones is None else event.phones)
        if event.contact is Contact.CONNECTED:
            own |= phones
            for absence in map(ongoing.pop, phones & ongoing.keys()):
                absence.end_ms, absence.new_host = event.ms, event.host
            continue
        phones &= own
        own -= phones
        for phone in () if event.contact is Contact.DONE else sorted(phones):
            other = next((host for host in connected if phone in connected[host]), None)
            end_ms = table.end_ms if other is None else event.ms
            found.append(_Absence(phone, event, len(own), end_ms, other))
            if other is None:
                ongoing[phone] = found[-1]
    # At an idle table that still runs, an absence can be the last thing that was recorded.
    is_live = any(table.live)
    notable = (each for each in found if each.is_notable or (is_live and each.new_host is None))
    return [each for each in notable if each.end_ms >= table.start_ms]


def _incident(kind: Kind, group: Sequence[_Absence], clauses: Sequence[str]) -> Incident:
    returned = [each for each in group if each.new_host is not None]
    return Incident(
        kind,
        tuple(sorted({each.phone for each in group})),
        min(each.cause.ms for each in group),
        max(each.end_ms for each in group) if len(returned) == len(group) else None,
        "; ".join(clauses),
        sides=(tuple(sorted({each.cause.host for each in group})),),
        wait_ms_max=0,
        lost_ms=max(each.length_ms for each in group) if kind is Kind.PHONE_AWAY else 0,
    )


def _phones(table: Table, group: Sequence[_Absence]) -> str:
    names = [table.name(slot) for slot in sorted({each.phone for each in group})]
    return (
        f"{names[0]}'s phone" if len(names) == 1 else f"{len(names):,} phones ({some_names(names)})"
    )


def _lengths(group: Sequence[_Absence]) -> str:
    lengths_ms = [each.length_ms for each in group]
    median, longest = format_duration(median_low(lengths_ms)), format_duration(max(lengths_ms))
    return f"about {median}" if median == longest else f"a median of {median} and at most {longest}"


def _network_change(table: Table, event: _Event) -> Incident | None:
    """Return a change of the host's own network that began together with `event`, if any."""
    own = (each for each in find_network_changes(table) if event.host in each.nodes)
    return next((each for each in own if abs(event.ms - each.start_ms) <= CONNECT_MS), None)


def _describe(table: Table, group: Sequence[_Absence]) -> Iterator[str]:
    """Yield clauses on phones that one node lost together: how they went, and how they returned."""
    cause, stayed = group[0].cause, group[-1].stayed
    host = table.name(cause.host)
    yield f"{_phones(table, group)} {_HOW[cause.contact].format(host=host)}"
    if cause.contact is Contact.SILENT:
        if stayed > PINGS_MAX:
            yield "a crowd is checked in turns, so more phones may have been away, and for longer"
        elif stayed:
            yield f"the node kept {plural(stayed, 'other phone')}"
        elif change := _network_change(table, cause):
            yield f"at about that time, {change.text}"
        elif len(group) > 1:
            yield f"these were all of its phones, which points to the network or {host}'s computer"
        else:
            yield "it had no other phone that would show at which end the fault was"
    by_host = defaultdict[int | None, list[_Absence]](list)
    for each in group:
        by_host[each.new_host].append(each)
    for new_host, part in by_host.items():
        subject = (
            "the phone" if len(group) == 1 else "they" if part == group else _phones(table, part)
        )
        if new_host is None:
            rest = format_duration(part[0].length_ms)
            yield f"{subject} had not returned when the recording ends, {rest} later"
        elif new_host == cause.host:
            yield f"{subject} returned after {_lengths(part)}"
        else:
            yield f"{subject} moved to {table.name(new_host)}'s node after {_lengths(part)}"
    if table.unrecorded and not all(each.has_moved for each in group):
        yield f"a phone may have played on through {table.join(table.unrecorded)} (no recording)"


class _Costs:
    """The times of the rolls and the late taps, as each node has recorded them."""

    def __init__(self, table: Table) -> None:
        self._table = table
        self._rolls_ms = [
            sorted(ms for ms, _ in traffic.notes_of(Rolled)) for traffic in table.traffic.values()
        ]
        self._late_ms = _late_taps(table)

    def describe(self, group: Sequence[_Absence]) -> Iterator[str]:
        missed = {self._rolls_during(each) for each in group}
        if any(missed):
            yield f"{'up to ' * (len(missed) > 1)}{plural(max(missed), 'roll')} went by meanwhile"
        else:
            yield "no roll was recorded meanwhile"
        if late := [each for each in group if self._had_late_tap(each)]:
            whose = "it" if len(group) == 1 else _phones(self._table, late)
            yield f"{whose} had a tap refused as too late"

    def _rolls_during(self, absence: _Absence) -> int:
        return max(
            bisect_right(times, absence.end_ms) - bisect_left(times, absence.cause.ms)
            for times in self._rolls_ms
        )

    def _had_late_tap(self, absence: _Absence) -> bool:
        times = self._late_ms.get(absence.phone, ())
        return any(absence.cause.ms < ms <= absence.end_ms + RESEND_MS for ms in times)


def _late_taps(table: Table) -> dict[int, list[int]]:
    times = defaultdict(list)
    for traffic in table.traffic.values():
        for ms, note in traffic.notes_of(TapsLate):
            for phone in unpack_slots(note.slots):
                times[phone].append(ms)
    return times


def phone_notes(table: Table) -> Iterator[str]:
    """Yield the summary's totals of absences, late taps, and requests that got no seat."""
    if len(away := _absences(table)) > INCIDENTS_MAX:
        total = f"in all, {_phones(table, away)} had {len(away):,} absences, of {_lengths(away)}"
        yield f"phones    {'; '.join([total, *_Costs(table).describe(away)])}"
    if late := [table.name(slot) for slot in sorted(_late_taps(table))]:
        yield f"late      taps of {some_names(late)} were refused as too late for their rolls"
    for host, traffic in table.traffic.items():
        counts, first_ms = Counter[str](), dict[str, int]()
        for ms, note in traffic.notes_of(PhonesRefused):
            counts[reason := outline_of(note.code)] += note.count
            first_ms.setdefault(reason, ms)
        for reason, count in counts.most_common():
            answer = f'"{reason}"' if reason else "the answer was not recorded"
            yield (
                f"refused   {table.name(host)}'s node gave no seat to {plural(count, 'request')} "
                f"from phones, the first by {format_time(first_ms[reason])}: {answer}"
            )
