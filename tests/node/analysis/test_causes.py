"""The causes that the summary names, for hand-made reports and traffic of four validators.

`bench.diagnosis` measures the same rules on the recordings of simulated nodes.
"""

from collections import Counter
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field

import pytest

from consensus.protocol.messages import VoteKind
from node.analysis.incidents import Kind, Table
from node.analysis.periods import Period, subtract
from node.analysis.stalls import find_stalls
from node.analysis.summary import RecordingSummary, SessionSummary, incident_to_dict, summarize
from node.analysis.tables import RecordedTable
from node.analysis.traffic import ReceivedBlock, Stamp, Traffic
from node.recording.run_summary import LOST, STOPPED, NodeReport, NodeRun, Stall

NAMES = ("anna", "ben", "carla", "dan")
EVERYONE = ANNA, BEN, CARLA, DAN = 0, 1, 2, 3
START_MS, END_MS, VIEW_MS, LATENCY_MS = 1_000, 200_000, 500, 10
FAULT = FAULT_START_MS, FAULT_END_MS = 20_200, 25_200


@dataclass
class Session:
    """A session in which every node that is not idle votes in each view, for block `view - 1`."""

    lost: list[tuple[int, int, Period]] = field(default_factory=list)
    """The sender, the receiver and the period of each loss."""
    idle: dict[int, Period] = field(default_factory=dict)
    closed: Period | None = None
    """The period in which the links with a loss are down."""
    writes: dict[int, list[Period]] = field(default_factory=dict)
    """The slow writes of each node."""
    reports: list[NodeReport] = field(
        default_factory=lambda: [
            NodeReport(me, NAMES, EVERYONE, 3, [NodeRun(START_MS, END_MS, STOPPED)], height=399)
            for me in EVERYONE
        ]
    )

    def lose(
        self, senders: Sequence[int], receivers: Sequence[int], period: Period = FAULT
    ) -> None:
        self.lost += [(sender, receiver, period) for sender in senders for receiver in receivers]

    def partition(self, side: Sequence[int], period: Period = FAULT) -> None:
        others = [slot for slot in EVERYONE if slot not in side]
        self.lose(side, others, period)
        self.lose(others, side, period)

    def silence(self, slot: int, period: Period = FAULT) -> None:
        """Let a node neither send nor receive anything."""
        self.idle[slot] = period
        self.partition([slot], period)

    def stall(self, slots: Collection[int], period: Period) -> None:
        for slot in slots:
            self.reports[slot].stalls.append(Stall(*period, Counter({("waiting", True): 1})))

    def slow_disks(self, slots: Collection[int], write_ms: int) -> None:
        for slot in slots:
            self.writes[slot] = [
                (ms, ms + write_ms) for ms in range(START_MS, END_MS, 2 * write_ms)
            ]

    def summary(self, recorded: Sequence[int] = EVERYONE, live: int = -1) -> RecordingSummary:
        return summarize(
            [self.reports[slot] for slot in recorded],
            [slot == live for slot in recorded],
            {slot: self._traffic(slot) for slot in recorded},
        )

    def causes(self, recorded: Sequence[int] = EVERYONE) -> list[tuple[object, ...]]:
        return [(each.kind, each.nodes, *each.sides) for each in self.summary(recorded).incidents]

    def _traffic(self, me: int) -> Traffic:
        traffic, peers = Traffic(), [slot for slot in EVERYONE if slot != me]
        traffic.slow_syncs = self.writes.get(me, [])
        for peer in peers:
            has_loss = any({me, peer} == {sender, receiver} for sender, receiver, _ in self.lost)
            down = [self.closed] if self.closed and has_loss else []
            traffic.links[peer] += subtract((START_MS, END_MS), down)
        for ms in range(START_MS, END_MS, VIEW_MS):
            view = ms // VIEW_MS
            if self._votes(me, ms):
                traffic.signed[f"{me} {view}".encode()] = Stamp(ms, 0)
                traffic.views[0, view].own_votes[VoteKind.NOTARIZE] = ms
                block = ReceivedBlock(ms, view - 1, 0, frozenset(), False, None)
                traffic.views[0, view].blocks[peers[0]] = block
            for peer in peers:
                if self._votes(peer, ms) and not any(
                    (sender, receiver) == (peer, me) and start_ms <= ms < end_ms
                    for sender, receiver, (start_ms, end_ms) in self.lost
                ):
                    traffic.frames_ms[peer].append(ms + LATENCY_MS)
                    traffic.received[peer][f"{peer} {view}".encode()] = Stamp(ms + LATENCY_MS, 0)
                    traffic.views[0, view].votes[peer] = ms + LATENCY_MS
        return traffic

    def _votes(self, slot: int, ms: int) -> bool:
        start_ms, end_ms = self.idle.get(slot, (0, 0))
        return not start_ms <= ms < end_ms


@pytest.fixture
def session() -> Session:
    return Session()


def test_partition_is_reported_with_its_sides_times_heights_and_views(session: Session) -> None:
    session.partition([ANNA, CARLA])
    summary = session.summary()
    assert [incident_to_dict(each, summary.table) for each in summary.incidents] == [
        {
            "kind": "partition",
            "is_possible": False,
            "nodes": list(NAMES),
            "slots": list(EVERYONE),
            "sides": [["anna", "carla"], ["ben", "dan"]],
            "start": 20_010,
            "end": 25_510,
            "lost": 0,
            "heights": [39, 51],
            "views": [40, 52],
            "text": "the network separated anna and carla from ben and dan",
        }
    ]
    assert "(blocks 39..51, views 40..52)" in session.summary().text


def test_idle_table_is_no_incident(session: Session) -> None:
    session.idle = dict.fromkeys(EVERYONE, (20_000, 80_000))
    summary = SessionSummary([(RecordedTable("", ()), session.summary())])
    assert summary.text.endswith("no problems found")


def test_closed_links_show_a_partition_of_an_idle_table(session: Session) -> None:
    session.idle, session.closed = dict.fromkeys(EVERYONE, (5_000, 40_000)), (28_000, 40_000)
    session.partition([BEN], (20_000, 40_000))
    assert session.causes() == [(Kind.PARTITION, (BEN,), (BEN,), (ANNA, CARLA, DAN))]
    assert session.summary().incidents[0].start_ms == 19_000


def test_isolated_node_that_sent_nothing_is_not_reported_as_one_way_loss(session: Session) -> None:
    session.silence(BEN)
    assert session.causes() == [(Kind.PARTITION, (BEN,), (BEN,), (ANNA, CARLA, DAN))]


@pytest.mark.parametrize(
    ("senders", "receivers", "nodes"),
    [
        ((BEN,), (ANNA, CARLA, DAN), (BEN,)),
        ((ANNA, CARLA, DAN), (BEN,), (BEN,)),
        ((DAN,), (BEN,), (BEN, DAN)),
    ],
)
def test_one_way_loss_names_its_direction_and_the_node_common_to_its_links(
    session: Session, senders: tuple[int, ...], receivers: tuple[int, ...], nodes: tuple[int, ...]
) -> None:
    session.lose(senders, receivers)
    assert session.causes() == [(Kind.ONE_WAY_LOSS, nodes, senders, receivers)]


def test_network_is_not_blamed_for_a_long_silence_on_links_that_stay_open(session: Session) -> None:
    session.lose([BEN], [ANNA, CARLA, DAN], (20_000, 60_000))
    assert {cause[0] for cause in session.causes()}.isdisjoint({Kind.ONE_WAY_LOSS, Kind.PARTITION})


@pytest.mark.parametrize(("end", "kind"), [(None, Kind.CRASH), (STOPPED, Kind.STOP)])
def test_node_that_was_down_is_not_also_reported_as_a_partition(
    session: Session, end: str | None, kind: Kind
) -> None:
    session.silence(DAN)
    session.reports[DAN].runs[:] = [
        NodeRun(START_MS, FAULT_START_MS, end),
        NodeRun(FAULT_END_MS, END_MS, STOPPED),
    ]
    assert session.causes() == [(kind, (DAN,))]
    assert session.summary().has_problems == (kind is Kind.CRASH)


def test_short_freeze_is_a_pause_only_if_a_peer_voted_meanwhile(session: Session) -> None:
    session.silence(DAN)
    session.reports[DAN].freezes.append(FAULT)
    assert session.causes() == [(Kind.PAUSE, (DAN,))]
    session.idle = dict.fromkeys(EVERYONE, FAULT)
    assert session.causes() == []


@pytest.mark.parametrize(
    ("recorded", "text"),
    [
        ((ANNA, BEN, CARLA), "anna, ben and carla received nothing from dan for 5.5 s; without"),
        ((DAN,), "dan received nothing from anna, ben and carla for 5.5 s; without"),
    ],
)
def test_nobody_is_blamed_for_a_silence_without_the_recordings_of_both_ends(
    session: Session, recorded: tuple[int, ...], text: str
) -> None:
    session.partition([DAN])
    assert session.causes(recorded) == [(Kind.UNKNOWN, ())]
    assert text in session.summary(recorded).text


def test_members_without_a_recording_join_the_side_that_heard_them(session: Session) -> None:
    session.partition([ANNA, CARLA])
    assert session.causes([ANNA, BEN]) == [(Kind.PARTITION, EVERYONE, (ANNA, CARLA), (BEN, DAN))]


def test_single_vote_that_an_open_link_skipped_is_no_outage(session: Session) -> None:
    session.idle = dict.fromkeys(EVERYONE, (FAULT_START_MS + VIEW_MS, FAULT_END_MS))
    session.lose([BEN], [ANNA, CARLA, DAN])
    assert session.causes() == []


def test_node_that_reached_both_ends_of_a_failed_link_is_on_no_side(session: Session) -> None:
    session.lose([ANNA, BEN], [ANNA, BEN])
    assert session.causes() == [(Kind.PARTITION, (ANNA, BEN), (ANNA,), (BEN,))]
    assert "carla and dan still reached more than one side" in session.summary().text


def test_side_that_may_be_the_largest_is_not_blamed_for_a_partition(session: Session) -> None:
    session.partition([ANNA])
    session.silence(CARLA)
    session.silence(DAN)
    session.reports[CARLA].freezes.append(FAULT)
    session.reports[DAN].freezes.append(FAULT)
    assert (Kind.PARTITION, (), (ANNA,), (BEN,)) in session.causes()
    assert "do not show the side of carla and dan" in session.summary().text


def test_partition_is_marked_as_possibly_one_way_if_a_side_sent_nothing(session: Session) -> None:
    session.partition([BEN])
    assert "only one direction may have failed" not in session.summary().text
    session.silence(BEN)
    assert "only one direction may have failed" in session.summary().text


def test_vote_after_the_links_closed_does_not_rule_out_one_way_loss(session: Session) -> None:
    session.closed = (28_000, 40_000)
    session.partition([BEN], (20_000, 40_000))
    assert "only one direction may have failed" not in session.summary().text
    session.idle[BEN] = (20_000, 30_000)
    assert "only one direction may have failed" in session.summary().text


def test_stall_is_not_attributed_to_a_node_that_left_long_before(session: Session) -> None:
    session.silence(DAN, (FAULT_START_MS, END_MS))
    session.reports[DAN].runs[:] = [NodeRun(START_MS, FAULT_START_MS, STOPPED)]
    session.stall([ANNA, BEN, CARLA], (100_000, 110_000))
    assert session.causes() == [(Kind.UNKNOWN, ()), (Kind.STOP, (DAN,))]
    assert "no block for 10 s; anna's node reported: waiting" in session.summary().text


@pytest.mark.slow
def test_recording_that_was_copied_from_a_running_node_is_no_absence(session: Session) -> None:
    session.reports[DAN].runs[:] = [NodeRun(START_MS, FAULT_START_MS)]
    session.stall([ANNA], (100_000, 110_000))
    assert [stall.is_table_wide for stall in session.summary().stalls] == [True]
    assert [stall.is_table_wide for stall in session.summary(live=DAN).stalls] == [False]


def test_stall_is_not_the_stall_of_the_table_if_a_quorum_voted_meanwhile(session: Session) -> None:
    session.stall([ANNA, BEN], (100_000, 110_000))
    traffic = Traffic(signed={b"": Stamp(105_000, 0)})
    traffic.views[0, 9].own_votes[VoteKind.FINALIZE] = 105_000
    for recorded, is_table_wide in (({}, True), ({CARLA: traffic}, False)):
        (stall,) = find_stalls(Table(session.reports, [False] * len(EVERYONE), recorded))
        assert stall.is_table_wide == is_table_wide


@pytest.mark.parametrize("closed", [None, (28_000, 40_000)])
def test_mildly_slow_disks_do_not_hide_a_partition(session: Session, closed: Period | None) -> None:
    fault = (20_000, 40_000) if closed else FAULT
    session.slow_disks(EVERYONE, 100)
    session.partition([DAN], fault)
    session.stall([DAN], fault)
    session.closed = closed
    (first,) = session.summary().incidents
    assert (first.kind, first.nodes) == (Kind.PARTITION, (DAN,))
    assert first.lost_ms == fault[1] - fault[0] - 1_000


def test_slow_writes_that_delay_nothing_are_a_note_and_no_problem(session: Session) -> None:
    session.slow_disks(EVERYONE, 100)
    summary = session.summary()
    assert not summary.incidents
    assert not summary.has_problems
    (note,) = summary.notes
    assert "disk writes of anna, ben, carla and dan were slow" in note


def test_mildly_slow_disk_is_an_incident_if_blocks_were_overdue(session: Session) -> None:
    session.slow_disks([DAN], 180)
    for start_ms in range(20_000, 40_000, 4_000):
        session.stall([DAN], (start_ms, start_ms + 1_500))
    assert session.causes() == [(Kind.SLOW_DISK, (DAN,))]


def test_very_slow_disk_accounts_for_the_silence_of_its_node(session: Session) -> None:
    session.slow_disks([DAN], 1_500)
    session.partition([DAN])
    assert session.causes() == [(Kind.SLOW_DISK, (DAN,))]


def test_stall_is_unexplained_if_the_incidents_account_for_little_of_it(session: Session) -> None:
    session.slow_disks(EVERYONE, 100)
    session.partition([DAN])
    session.stall(EVERYONE, (FAULT_START_MS, 100_000))
    assert [cause[0] for cause in session.causes()[:2]] == [Kind.UNKNOWN, Kind.PARTITION]
    assert "node reported: waiting" in session.summary().text


def test_much_slower_writes_are_an_incident_of_their_own(session: Session) -> None:
    session.slow_disks([DAN], 80)
    mild = [write for write in session.writes[DAN] if not 19_000 < write[0] < 30_000]
    session.writes[DAN] = sorted(mild + [(ms, ms + 900) for ms in range(20_000, 30_000, 1_000)])
    periods = [(each.start_ms, each.wait_ms_max) for each in session.summary().incidents]
    assert periods == [(20_000, 4_500)]


def test_pause_during_a_write_is_not_hidden_by_a_mildly_slow_disk(session: Session) -> None:
    session.slow_disks([DAN], 80)
    mild = [write for write in session.writes[DAN] if not 20_000 < write[0] < FAULT_END_MS]
    session.writes[DAN] = sorted([*mild, FAULT])
    session.silence(DAN)
    assert session.causes() == [(Kind.PAUSE, (DAN,))]
    assert "its disk may have hung instead" in session.summary().text


def test_wait_for_a_block_is_lost_time_but_an_idle_table_is_not(session: Session) -> None:
    session.partition([DAN])
    session.idle = dict.fromkeys(EVERYONE, (22_200, 24_000))
    assert session.summary([ANNA, BEN]).incidents[0].lost_ms == 4_010
    session.lost.clear()
    session.slow_disks([ANNA], 900)
    assert [each.lost_ms for each in session.summary([ANNA, BEN]).incidents] == [0]


def test_incidents_are_listed_by_the_time_that_they_cost(session: Session) -> None:
    for slot, period in ((BEN, FAULT), (DAN, (60_000, 68_000))):
        session.partition([slot], period)
        session.stall([slot], period)
    lines = session.summary().text.splitlines()[2:4]
    assert "lost 7.0 s   partition          the network separated dan" in lines[0]
    assert "lost 4.0 s   partition          the network separated ben" in lines[1]


def test_silence_of_a_member_without_a_recording_is_listed_before_mildly_slow_disks(
    session: Session,
) -> None:
    session.slow_disks(EVERYONE, 100)
    session.partition([DAN])
    first, *_ = session.summary([ANNA, BEN]).incidents
    assert (first.kind, first.lost_ms) == (Kind.UNKNOWN, 4_010)


def test_long_write_just_before_an_error_is_no_sleep(session: Session) -> None:
    session.silence(DAN, (FAULT_START_MS, END_MS))
    session.writes[DAN] = [FAULT]
    session.reports[DAN].runs = [NodeRun(START_MS, FAULT_END_MS + 50, "store.db is locked")]
    assert set(session.causes()) == {(Kind.SLOW_DISK, (DAN,)), (Kind.CRASH, (DAN,))}


@pytest.mark.parametrize(
    ("length_ms", "step_ms", "count"), [(1_500, 3_000, 1), (1_500, 9_000, 3), (8_000, 9_000, 3)]
)
def test_only_short_pauses_in_a_row_are_one_incident(
    session: Session, length_ms: int, step_ms: int, count: int
) -> None:
    starts_ms = [FAULT_START_MS + turn * step_ms for turn in range(3)]
    session.reports[DAN].freezes = [(ms, ms + length_ms) for ms in starts_ms]
    assert session.causes() == [(Kind.PAUSE, (DAN,))] * count


def test_hung_node_is_not_said_to_have_no_recording(session: Session) -> None:
    session.silence(DAN, (FAULT_START_MS, END_MS))
    session.reports[DAN].runs[:] = [NodeRun(START_MS, FAULT_START_MS)]
    (incident,) = session.summary(live=DAN).incidents
    assert "dan's node was still running, but its recording has nothing after" in incident.text
    assert "without a recording" not in incident.text


def test_silence_after_a_recording_has_failed_is_said_to_be_outside_it(session: Session) -> None:
    session.silence(DAN, (FAULT_START_MS, END_MS))
    session.reports[DAN].runs[:] = [NodeRun(START_MS, FAULT_START_MS, LOST)]
    (incident,) = session.summary().incidents
    assert "dan's recording does not cover this time" in incident.text


@pytest.mark.parametrize("end", [None, STOPPED])
def test_summary_points_to_the_log_of_a_node_whose_recording_breaks_off(
    session: Session, end: str | None
) -> None:
    session.silence(DAN, (FAULT_START_MS, END_MS))
    session.reports[DAN].runs[:] = [NodeRun(START_MS, FAULT_START_MS, end)]
    hints = "\n".join(session.summary().hints(""))
    assert ("only in the node.log of dan" in hints) == (end is None)


def test_silence_of_unknown_cause_is_inconclusive(session: Session) -> None:
    session.silence(DAN)
    summary = SessionSummary([(RecordedTable("", ()), session.summary([ANNA, BEN, CARLA]))])
    assert (summary.has_problems, summary.is_inconclusive) == (False, True)
    assert summary.text.splitlines()[-1].startswith("inconclusive: ")
