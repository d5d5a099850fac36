"""What the summary concludes from hand-made notes, and what it refuses to conclude."""

from collections.abc import Iterable, Sequence

import pytest
from msgspec.msgpack import encode

from node.analysis.incidents import Kind
from node.analysis.summary import RecordingSummary, summarize
from node.analysis.traffic import Traffic
from node.game.params import GUESTS_MAX
from node.recording.notes import (
    Change,
    ComputerChanged,
    Contact,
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
