"""A small question replays a small part of a recording, and gets the same answer as from all."""

import shutil
from collections import Counter
from pathlib import Path
from unittest.mock import patch

import pytest
from msgspec.msgpack import encode
from msgspec.structs import replace

from consensus.protocol.messages import FrameType
from node.analysis.bet_steps import bet_events
from node.analysis.bet_timeline import explain_bet
from node.analysis.excerpts import Excerpter
from node.analysis.merge import merged_events
from node.analysis.partial_reports import partial_report
from node.analysis.sources import Recording, find_sources, replay_entries, replay_reports
from node.analysis.timeline import EventFilter, TimelineBuilder
from node.proofs.bet_outcome import BetId
from node.recording import ring_buffer
from node.recording.entries import Input, InputKind
from node.recording.playback import Playback
from node.replica import replica
from tests.node.analysis.recordings import LogCommand, record_full_nodes, rewrite

pytestmark = [pytest.mark.slow, pytest.mark.simulation]


@pytest.fixture(scope="module")
def long_table(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Recordings of several runs each. One node is down for a while, and then catches up."""
    crash = 'kind = "crash"\nat = "6s"\nfor = "3s"\nnodes = [3]'
    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(ring_buffer, "RUN_BYTES_MAX", 120_000)
        patched.setattr(replica, "SNAPSHOT_BLOCKS", 30)
        return record_full_nodes(tmp_path_factory.mktemp("long"), crash, seconds=18, think="300ms")


@pytest.fixture(params=["long_table", "faulty_table"])
def sources(request: pytest.FixtureRequest) -> list[Recording]:
    return find_sources([request.getfixturevalue(request.param)])


@pytest.fixture
def replayed(monkeypatch: pytest.MonkeyPatch) -> list[Input]:
    """Collects the inputs that are replayed."""
    inputs, play = [], Playback.play
    monkeypatch.setattr(
        Playback, "play", lambda self, each: inputs.append(each) or play(self, each)
    )
    return inputs


def unshortened(sources: list[Recording]) -> list[Recording]:
    return [Recording(source.data_dir, force_replay=True) for source in sources]


def count_inputs(sources: list[Recording]) -> int:
    return sum(1 for source in sources for run in source.runs() for _ in run.read())


def bet_ids(sources: list[Recording]) -> list[BetId]:
    events = merged_events(sources[:1], EventFilter(kinds=("bet",)))
    ids = [each.id for event, _ in events for each in event.operations if len(each.bets) == 1]
    return [BetId(*map(int, each.split("."))) for each in ids]


def test_excerpt_reaches_the_last_event_of_every_block_and_view(sources: list[Recording]) -> None:
    for source in sources:
        needed: dict[tuple[str, int], Counter[int]] = {}
        for number, run in enumerate(source.runs()):
            builder, length = TimelineBuilder(), 0

            def entries(segments=run.recorded.segments):
                nonlocal length
                for segment in segments:
                    length += 1
                    yield from segment.read()

            for item in replay_entries(entries()):
                for event in builder.events(item):
                    for question in ("blocks", event.block), ("views", event.view):
                        if question[1]:
                            needed.setdefault(question, Counter())[number] = length
        assert len(needed) > 40
        excerpter = Excerpter([source])
        for (name, value), lengths in needed.items():
            (excerpt,) = excerpter.matching(**{name: (value, value)})
            for number, run in enumerate(excerpt.runs()):
                length = len(run.recorded.parts) - run.recorded.is_excerpt
                assert length >= lengths[number], (name, value, number)


def test_events_until_a_time_have_the_later_results_of_their_bets(sources: list[Recording]) -> None:
    first_ms, _ = next(sources[0].runs()).play_sessions[0]
    for seconds in 1, 3.3:
        event_filter = EventFilter(until_ms=first_ms + int(1_000 * seconds))
        excerpts = Excerpter(sources).matching(period=(0, event_filter.until_ms))
        assert count_inputs(excerpts) < count_inputs(sources)
        events = [*merged_events(excerpts, event_filter)]
        assert events == [*merged_events(sources, event_filter)]
    assert any(event.kind == "submit" and event.block for event, _ in events)


def test_bets_have_the_same_steps_and_delays_as_in_whole_recordings(
    sources: list[Recording],
) -> None:
    ids, whole = bet_ids(sources), unshortened(sources)
    for bet in ids[len(ids) // 3], ids[-1]:
        gaps, all_gaps = [], []
        steps = [*bet_events(sources, bet, EventFilter(), gaps.append)]
        assert steps == [*bet_events(whole, bet, EventFilter(), all_gaps.append)]
        assert gaps == all_gaps
        assert explain_bet(sources, bet) == explain_bet(whole, bet)


def test_old_vote_that_a_peer_sends_again_much_later_is_shown(
    healthy_table: Path, tmp_path: Path, log: LogCommand
) -> None:
    (source,) = find_sources([healthy_table / "node-0"])
    in_block = EventFilter(kinds=("vote",), blocks=(2, 2), with_frames=True)
    vote = next(event for event, _ in merged_events([source], in_block) if event.direction == "<")
    assert vote.frame[0] == FrameType.VOTE
    *_, last = (each for each in next(source.runs()).read() if _is_receipt(each))
    repeated = replace(last, arguments=(*last.arguments, (vote.peer, vote.frame)))
    rewrite(source.data_dir, tmp_path, lambda entry: repeated if entry == last else entry)
    for option in ("--block", 2), ("--view", vote.view):
        before = log("show", source.data_dir, "--kind", "vote", *option)[1].splitlines()
        after = log("show", tmp_path, "--kind", "vote", *option)[1].splitlines()
        assert after[:-1] == before


def _is_receipt(entry: object) -> bool:
    return isinstance(entry, Input) and entry.kind == InputKind.RECEIVE


def test_small_questions_replay_a_small_part(
    long_table: Path, cache_dir: Path, log: LogCommand, replayed: list[Input]
) -> None:
    source, *_ = sources = find_sources([long_table])
    assert len([*source.runs()]) > 2
    first, *_, last = bet_ids(sources)
    for question in (
        ("show", "--block", 4), ("show", "--block", last.height), ("show", "--view", 4),
        ("show", "--bet", first.text), ("show", "--bet", last.text), ("explain", last.text),
    ):  # fmt: skip
        replayed.clear()
        shutil.rmtree(cache_dir)
        log(*question, source.data_dir)
        assert 0 < len({*replayed}) < count_inputs([source]) * 0.7, question


def test_report_on_a_period_equals_that_of_a_replay(sources: list[Recording]) -> None:
    derived = 0
    for run in (run for source in (sources[0], sources[-1]) for run in source.runs()):
        ((first_ms, last_ms),) = run.play_sessions
        a, b, c = (first_ms + (last_ms - first_ms) * share // 100 for share in (23, 61, 83))
        for since_ms, until_ms in (0, a), (a, b), (c, last_ms):
            if report := partial_report(run, since_ms, until_ms):
                replay = replay_reports(run.recorded, run.read(until_ms), run.clock, since_ms)
                expected = [*map(run.clock.correct_report, replay.run_reports)]
                assert encode([run.clock.correct_report(report)]) == encode(expected)
                derived += 1
    assert derived >= 4


def test_summary_of_the_last_seconds_replays_nothing(
    healthy_table: Path, log: LogCommand, replayed: list[Input]
) -> None:
    period = "--since", "22:13:25", "--until", "22:13:28"
    summary = log(healthy_table, *period)
    assert not replayed
    assert summary == log("--replay", healthy_table, *period)
    assert summary[0] == 0


def test_diff_replays_each_input_once_and_describes_none(
    healthy_table: Path, log: LogCommand, replayed: list[Input]
) -> None:
    with patch.object(TimelineBuilder, "events", side_effect=AssertionError):
        agreement = log("diff", healthy_table)
        assert log("diff", healthy_table) == agreement
    assert agreement[0] == 0
    sources = find_sources([healthy_table])
    assert len(replayed) == count_inputs(sources) - len(sources)  # Each run has a start.
