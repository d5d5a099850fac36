"""What the summary concludes from hand-made notes, and what it refuses to conclude."""

from collections.abc import Iterable, Sequence

import pytest
from msgspec.msgpack import encode

from node.analysis.incidents import Kind
from node.analysis.own_warnings import QUOTES_MAX, VARIANTS_SHOWN
from node.analysis.summary import RecordingSummary, summarize
from node.analysis.traffic import Traffic
from node.game.params import GUESTS_MAX
from node.recording.notes import (
    Change,
    ComputerChanged,
    Contact,
    Level,
    Logged,
    Note,
    Packets,
    PhonesChanged,
    Rolled,
    TapsLate,
    decode_note,
    pack_slots,
)
from node.recording.run_summary import STOPPED, NodeReport, NodeRun

ANNA, BEN, CARLA, CLEO, DORA = range(5)
NAMES = ("anna", "ben", "carla", "Cleo", "Dora", *(f"p{n}" for n in range(GUESTS_MAX)))
START_MS, END_MS = 1_000, 200_000
Notes = list[tuple[int, Note]]


def summary_of(
    computers: int, notes: dict[int, Notes], *, is_live: bool = False
) -> RecordingSummary:
    """Summarize the recordings that have `notes`. All links deliver a frame every second."""
    slots, traffic = tuple(range(computers)), {me: Traffic(notes=notes[me]) for me in notes}
    for me, own in traffic.items():
        for peer in {*slots} - {me}:
            own.frames_ms[peer] = [*range(START_MS, END_MS, 1_000)]
            own.links[peer] = [(START_MS, END_MS)]
    runs = [NodeRun(START_MS, END_MS, STOPPED)]
    reports = [NodeReport(me, NAMES, slots, computers, runs) for me in notes]
    return summarize(reports, [is_live] * len(reports), traffic)


def tcp(peer: int, lost: Iterable[int]) -> Notes:
    return [(20_000 + 2_000 * n, Packets(peer, 40, count, 0, 0)) for n, count in enumerate(lost)]


def phones(second: int, contact: Contact, *slots: int) -> tuple[int, Note]:
    return 1_000 * second, PhonesChanged(contact, pack_slots(slots))


@pytest.mark.parametrize(
    ("computers", "recorded", "lossy", "text"),
    [
        (3, [ANNA, BEN, CARLA], {BEN}, "ben's connection lost packets"),
        (3, [ANNA], {BEN}, "ben's connection lost packets"),
        (3, [BEN], {BEN}, "do not show whether ben's connection or the whole network"),
        (2, [ANNA, BEN], {BEN}, "do not show at which end"),
        (3, [ANNA, BEN, CARLA], {ANNA, BEN}, "no single computer's connection"),
    ],
)
def test_loss_is_blamed_on_a_computer_only_if_another_link_worked(
    computers: int, recorded: Sequence[int], lossy: set[int], text: str
) -> None:
    notes: dict[int, Notes] = {me: [] for me in recorded}
    for me in recorded:
        for peer in {*range(computers)} - {me}:
            notes[me] += tcp(peer, [14] * 10 if lossy & {me, peer} else [0])
    (incident,) = summary_of(computers, notes).incidents
    assert text in incident.text
    assert "35% of" in incident.text
    assert (incident.nodes == (BEN,)) == text.startswith("ben's")


@pytest.mark.parametrize("lost", [[9, 40, 40, 40, 9], [1] * 50])
def test_outage_and_slight_loss_are_not_packet_loss(lost: list[int]) -> None:
    assert not summary_of(2, {ANNA: tcp(BEN, lost)}).incidents


def test_loss_on_all_links_of_the_only_recording_blames_nobody() -> None:
    (incident,) = summary_of(3, {BEN: tcp(ANNA, [14] * 5) + tcp(CARLA, [14] * 5)}).incidents
    assert (incident.nodes, incident.affected) == ((), (ANNA, BEN, CARLA))


@pytest.mark.parametrize(("missed", "label"), [(0, "packet-loss?"), (14, "packet-loss")])
def test_udp_retransmissions_alone_may_be_a_starved_receiver(missed: int, label: str) -> None:
    notes: Notes = [(20_000 + 2_000 * n, Packets(BEN, 40, 14, 40, missed)) for n in range(5)]
    assert [each.label for each in summary_of(2, {ANNA: notes}).incidents] == [label]


def warning(second: int, words: str, *values: str, code: str = "") -> tuple[int, Note]:
    return 1_000 * second, Logged(Level.WARNING, (words,), values, code)


def test_warnings_are_folded_and_come_before_the_inferred_causes() -> None:
    notes = {me: [warning(50 + me, "fault peer=", "carla")] for me in (ANNA, BEN)}
    notes[ANNA] = [*tcp(BEN, [14] * 5), *notes[ANNA], warning(60, "fault peer=", "carla")]
    quote, incident = summary_of(2, notes).text.splitlines()[2:4]
    assert quote.split(maxsplit=3)[:3] == ["00:00:50", "to", "00:01:00"]
    assert quote.endswith("3 times      warning            anna and ben logged: fault peer=carla")
    assert "packet-loss" in incident


@pytest.mark.parametrize("level", Level)
def test_only_a_logged_error_is_a_problem_by_itself(level: Level) -> None:
    summary = summary_of(1, {ANNA: [(9_000, Logged(level, ("it happened",)))]})
    assert summary.has_problems == (level is Level.ERROR)
    assert ("it happened" in summary.text) == (level is not Level.INFO)


def test_error_of_a_later_start_is_marked_as_later() -> None:
    notes: Notes = [(END_MS + 86_400_000, Logged(Level.ERROR, ("failed",)))]
    assert "anna logged later: failed" in summary_of(1, {ANNA: notes}).text


def test_many_warnings_are_cut_short_and_hide_no_error() -> None:
    notes = [warning(9, "refused reason=", "x" * length) for length in range(5_000)]
    notes += [warning(10, f"message {number}") for number in range(QUOTES_MAX - 1)]
    error = 11_000, Logged(Level.ERROR, ("the last line",))
    summary = summary_of(1, {ANNA: [*notes, error]})
    assert (len(summary.quotes), summary.quotes[-1].text) == (QUOTES_MAX, "the last line")
    assert "5,000 more lines" in summary.text
    assert len(summary_of(1, {ANNA: notes[:100]}).quotes) == VARIANTS_SHOWN


@pytest.mark.parametrize(
    ("line", "rival"),
    [
        (warning(5, "", "ben", code="copy_of_peer"), "two computers played as ben"),
        (warning(22, "peer banned temporarily peer=", "ben"), "anna's node disconnected ben"),
        (warning(22, "reason=Too many open files"), "anna's node ran out of file descriptors"),
        (warning(99, "reason=Too many open files"), ""),
        (warning(22, "disk nearly full"), ""),
    ],
)
def test_inference_is_only_possible_if_a_logged_cause_fits_too(
    line: tuple[int, Note], rival: str
) -> None:
    notes = sorted([*tcp(BEN, [14] * 5), line], key=lambda pair: pair[0])
    (incident,) = summary_of(2, {ANNA: notes}).incidents
    assert incident.is_possible == bool(rival)
    assert rival in incident.text


@pytest.mark.parametrize(("since_ms", "kinds"), [(START_MS, []), (2_500, [Kind.CRASH])])
def test_end_of_a_run_in_a_copied_directory_is_no_crash(since_ms: int, kinds: list[Kind]) -> None:
    runs = NodeRun(START_MS, 2_000), NodeRun(since_ms, END_MS, STOPPED)
    reports = [NodeReport(ANNA, NAMES, (ANNA,), 1, [run]) for run in runs]
    assert [each.kind for each in summarize(reports, [False, False]).incidents] == kinds


def test_absence_is_charged_only_with_its_own_rolls_and_taps() -> None:
    notes = [phones(2, Contact.CONNECTED, CLEO, DORA)]
    notes += [phones(20, Contact.SILENT, CLEO), phones(45, Contact.CONNECTED, CLEO)]
    notes += [phones(190, Contact.SILENT, CLEO, DORA), (46_000, TapsLate(pack_slots([CLEO])))]
    notes += [(ms, Rolled()) for ms in (10_000, 30_000, 40_000, 50_000)]
    assert [each.text for each in summary_of(1, {ANNA: notes}).incidents] == [
        "Cleo's phone stopped answering anna's node; the node kept 1 other phone; the phone "
        "returned after about 25 s; 2 rolls went by meanwhile; it had a tap refused as too late",
        "2 phones (Cleo and Dora) stopped answering anna's node; these were all of its phones, "
        "which points to the network or anna's computer; they had not returned when the "
        "recording ends, 10 s later; no roll was recorded meanwhile",
    ]


@pytest.mark.parametrize("second", [18, 26])
def test_failover_is_claimed_only_with_the_other_recording(second: int) -> None:
    notes = {ANNA: [phones(2, Contact.CONNECTED, CLEO), phones(20, Contact.SILENT, CLEO)]}
    assert "may have played on through ben" in summary_of(2, notes).text
    notes[BEN] = [phones(second, Contact.CONNECTED, CLEO)]
    assert "moved to ben's node" in summary_of(2, notes).text


@pytest.mark.parametrize("contact", [Contact.CLOSED, Contact.DONE])
def test_phone_that_is_put_away_is_no_problem(contact: Contact) -> None:
    notes = [phones(2, Contact.CONNECTED, CLEO), phones(20, contact, CLEO)]
    assert not summary_of(1, {ANNA: notes}).has_problems


def test_phone_that_has_just_gone_is_reported_only_while_its_node_runs() -> None:
    notes = [phones(2, Contact.CONNECTED, CLEO), phones(200, Contact.BROKEN, CLEO)]
    assert summary_of(1, {ANNA: notes}, is_live=True).has_problems
    assert not summary_of(1, {ANNA: notes}).has_problems


def test_hall_has_small_notes_and_a_short_summary_with_totals() -> None:
    hall = range(CLEO, CLEO + GUESTS_MAX)
    notes = [phones(2, Contact.CONNECTED, *hall)]
    for turn in range(20):
        notes.append(phones(10 + 8 * turn, Contact.SILENT, *hall[turn::20]))
        notes.append(phones(22 + 8 * turn, Contact.CONNECTED, *hall[turn::20]))
    assert all(len(data := encode(note)) < 700 and decode_note(data) == note for _, note in notes)
    text = summary_of(1, {ANNA: notes}).text
    assert "in all, 5,000 phones (Cleo, Dora, p0 and 4,997 others) had 5,000 absences" in text
    assert len(text) < 3_000


def test_computer_that_lost_its_network_is_listed_before_its_phones() -> None:
    notes = [phones(2, Contact.CONNECTED, CLEO), phones(20, Contact.SILENT, CLEO)]
    notes += [(21_000, ComputerChanged(Change.OFFLINE)), (41_000, ComputerChanged(Change.ONLINE))]
    cause, effect = summary_of(1, {ANNA: notes}).incidents
    assert cause.text == "anna's computer was on no network for about 20 s"
    assert effect.kind is Kind.PHONE_AWAY


@pytest.mark.parametrize(
    ("computer", "ms", "is_named"),
    [(ANNA, 19_000, True), (ANNA, 5_000, False), (BEN, 19_000, False)],
)
def test_silent_phone_names_only_its_own_node_s_recent_change_of_address(
    computer: int, ms: int, is_named: bool
) -> None:
    notes: dict[int, Notes] = {
        ANNA: [phones(2, Contact.CONNECTED, CLEO), phones(20, Contact.SILENT, CLEO)],
        BEN: [],
    }
    notes[computer].append((ms, ComputerChanged(Change.NEW_ADDRESS)))
    (away,) = (each for each in summary_of(2, notes).incidents if each.is_of_phones)
    assert ("changed its network address" in away.text) == is_named


@pytest.mark.parametrize(
    ("values", "shown"),
    [
        (["192.0.2.1:7000", "192.0.2.1:7000"], "192.0.2.1:7000"),
        (["192.0.2.1:7000", "192.0.2.1:7001", "192.0.2.1:7000"], "…"),
        (["192.0.2.1:7000", "…"], "…"),
        (["no route to 192.0.2.1:7000", "no route to 192.0.2.2:7000"], "no route to …"),
        ([6, 5, "…"], "…"),
    ],
)
def test_folded_quote_shows_no_value_that_differed(values: list[str | int], shown: str) -> None:
    notes: dict[int, Notes] = {
        me: [(9_000, Logged(Level.WARNING, ("x=",), (value,)))] for me, value in enumerate(values)
    }
    assert [each.text for each in summary_of(len(values), notes).quotes] == [f"x={shown}"]
