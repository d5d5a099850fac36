"""Data types for diagnosing a table: its nodes' reports, and the faults (incidents) found.

A delay, such as a stall, a silent link or a late vote, counts as explained only if incidents
account for at least half of its duration. Otherwise a brief fault could be taken for the cause of a
long delay, and hide the real one.
"""

import enum
from collections.abc import Iterable, Mapping, Sequence
from functools import cached_property
from typing import NamedTuple

import msgspec

from node.analysis.periods import Period
from node.analysis.traffic import Traffic
from node.recording.entries import TIME_MS_MAX
from node.recording.notes import Logged
from node.recording.run_summary import SLOW_ROUND_MS, NodeReport
from node.texts import join_names
from node.views.wording import name_at

CONNECT_MS = 8_000
"""Time that two nodes may need to open a link, once both are running and can reach each other."""
DATING_ERROR_MS = 2_000
"""Margin for a fault's times: it may have begun this much earlier, or ended this much later.

The recordings show only approximately when a fault began and ended.
"""


class Kind(enum.StrEnum):
    """The cause of an incident."""

    CRASH = "crash"
    STOP = "stop"
    MOVE = "move"
    PAUSE = "pause"
    PARTITION = "partition"
    ONE_WAY_LOSS = "one-way-loss"
    PACKET_LOSS = "packet-loss"
    NETWORK_CHANGE = "network-change"
    SLOW_LINK = "slow-link"
    SLOW_DISK = "slow-disk"
    CLOCK_SKEW = "clock-skew"
    BYZANTINE_LEADER = "byzantine-leader"
    ERROR = "error"
    PHONE_AWAY = "phone-away"
    PHONE_LEFT = "phone-left"
    UNKNOWN = "unknown"


class Incident(msgspec.Struct, frozen=True):
    """A fault, such as an outage, that was found in the nodes' recordings of their inputs.

    Attributes:
        kind: The cause.
        nodes: The slots of the members at fault. Empty if the cause is unknown.
        start_ms: The Unix time at which the fault began.
        end_ms: The Unix time at which it ended, or None if it outlasted the recordings.
        text: What happened, for a reader.
        heights: The first and last block that the fault can have delayed.
        views: The first and last consensus view during the fault.
        sides: The slots on each side of a partition. For one-way loss, the senders and then the
            receivers of the lost messages. For phones, only the nodes that lost them. For packet
            loss without `nodes`, the ends of the lossy links.
        wait_ms_max: The most that the fault can add to one node's wait for a block. For an outage,
            there is no limit.
        lost_ms: The most time that one validator lost to the fault, in waits for a block, or
            that one phone was away.
        is_possible: True if the evidence fits another cause as well as `kind`. `text` names it.
        is_mild: True for a slow disk whose usual write is too short to make a block overdue.
    """

    kind: Kind
    nodes: tuple[int, ...]
    start_ms: int
    end_ms: int | None
    text: str
    heights: tuple[int, int] = (0, 0)
    views: tuple[int, int] = (0, 0)
    sides: tuple[tuple[int, ...], ...] = ()
    wait_ms_max: int = TIME_MS_MAX
    lost_ms: int = 0
    is_possible: bool = False
    is_mild: bool = False

    @property
    def label(self) -> str:
        """The kind, with a question mark if it is only one of the possible causes."""
        return self.kind + "?" * self.is_possible

    @property
    def is_harmless(self) -> bool:
        """True for a mild fault that cost less time than a player would notice."""
        return self.is_mild and self.lost_ms < SLOW_ROUND_MS

    @property
    def is_of_phones(self) -> bool:
        """True if `nodes` are phones."""
        return self.kind in {Kind.PHONE_AWAY, Kind.PHONE_LEFT}

    @property
    def affected(self) -> tuple[int, ...]:
        """The members whose delays this fault can explain, even if none is known to be at fault."""
        return self.sides[0] if self.kind is Kind.PACKET_LOSS and self.sides else self.nodes

    def accounted_ms(self, wait: Period) -> int:
        """Return how many milliseconds of a node's wait for a block this fault can have caused.

        A wait that began during the fault can outlast it by the time that links need to reconnect.
        """
        end_ms = self.end_ms or TIME_MS_MAX
        if wait[0] > end_ms + DATING_ERROR_MS:
            return 0
        shared_ms = min(wait[1], end_ms + CONNECT_MS) - max(
            wait[0], self.start_ms - DATING_ERROR_MS
        )
        return min(max(shared_ms, 0), self.wait_ms_max)


def account_for(incidents: Iterable[Incident], wait: Period) -> bool:
    """Return True if `incidents` together may explain at least half of a wait for a block."""
    return 2 * sum(incident.accounted_ms(wait) for incident in incidents) >= wait[1] - wait[0]


class LogEntry(NamedTuple):
    """Similar lines that the node in `slot` logged from `start_ms` to `end_ms`, in Unix time."""

    start_ms: int
    end_ms: int
    slot: int | None
    note: Logged


class Table(msgspec.Struct, frozen=True, dict=True):
    """The reports of some or all nodes of one table, with their times on one clock.

    `live[i]` is True if the node of `reports[i]` was still running at the end of its report. A
    member whose data directory was moved or copied can have several reports.
    """

    reports: Sequence[NodeReport]
    live: Sequence[bool]
    traffic: Mapping[int, Traffic] = msgspec.field(default_factory=dict)
    """The timing of each recorded member's messages and disk writes, by slot."""
    other_traffic: Sequence[tuple[int | None, Traffic]] = ()
    """The slot and the traffic of each report that is not in `recorded`."""

    @cached_property
    def logged(self) -> list[LogEntry]:
        """What the nodes have logged, oldest first. Lines that a copy has inherited count once."""
        entries: dict[LogEntry, None] = {}
        for slot, traffic in (*self.traffic.items(), *self.other_traffic):
            for ms, note in traffic.notes_of(Logged):
                start_ms = max(0, ms - note.ago_ms)
                entries[LogEntry(start_ms, min(start_ms + note.span_ms, ms), slot, note)] = None
        return sorted(entries, key=lambda entry: entry.start_ms)

    @cached_property
    def names(self) -> tuple[str, ...]:
        """The members' nicknames, by slot."""
        return max((report.names for report in self.reports), key=len)

    @cached_property
    def newest(self) -> NodeReport:
        """The report with the highest finalized block."""
        return max(self.reports, key=lambda report: report.height)

    @property
    def validators(self) -> tuple[int, ...]:
        """The slots of the validators at the end of the recordings."""
        return self.newest.validators

    @property
    def quorum(self) -> int:
        """The number of validators that must vote for a block."""
        return self.newest.quorum

    @cached_property
    def recorded(self) -> Mapping[int, NodeReport]:
        """The report of each member that has one, by slot; the longest if it has several."""
        by_length = sorted(
            self.reports, key=lambda report: report.runs[-1].until_ms - report.runs[0].since_ms
        )
        return {report.me: report for report in by_length if report.me is not None}

    @property
    def unrecorded(self) -> list[int]:
        """The slots of the validators that have no report."""
        return [slot for slot in self.validators if slot not in self.recorded]

    @cached_property
    def start_ms(self) -> int:
        """The time of the first recorded input."""
        return min(report.runs[0].since_ms for report in self.reports)

    @cached_property
    def end_ms(self) -> int:
        """The time of the last recorded input."""
        return max(report.runs[-1].until_ms for report in self.reports)

    def name(self, slot: int | None) -> str:
        """Return a member's nickname."""
        return name_at(self.names, slot)

    def join(self, slots: Sequence[int]) -> str:
        """Return the nicknames of members as a phrase, such as "anna, ben and carla"."""
        return join_names([self.name(slot) for slot in slots])
