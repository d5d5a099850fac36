"""`EventLog` samples only messages, and its statistics cover all of them."""

from collections import Counter

from node.analysis.event_log import LOST, EventLog, MessageTotals, TraceEvent


def test_long_run_keeps_all_other_events_the_last_messages_and_an_even_sample() -> None:
    log = EventLog(400)
    blocks = [TraceEvent(ms, -1, "final") for ms in range(2_000)]
    for block in blocks:
        log.add(block)
        for peer in (1, 2, 3, 4):
            log.add(TraceEvent(block.ms, 0, "vote", peer, LOST if peer == 4 else block.ms, 10))
    events, traffic = log.events(), log.traffic
    assert [event for event in events if event.peer < 0] == blocks
    messages = [event for event in events if event.peer >= 0]
    assert len(messages) == 400
    assert traffic.complete_from_ms == 1_950
    sample = [message for message in messages if message.ms < 1_950]
    assert len(sample) == 200
    cells = Counter((message.ms // 500, message.peer) for message in sample)
    assert len(cells) == 16
    assert min(cells.values()) >= 8  # of 12.5 on average
    assert traffic.totals == {"vote": {0: MessageTotals(count=8_000, size=80_000, lost=2_000)}}
    assert (traffic.step_ms, traffic.buckets) == (128, {"vote": [128 * 40] * 15 + [80 * 40]})


def test_short_run_keeps_every_event_in_time_order() -> None:
    log = EventLog(4)
    events = [TraceEvent(ms, 0, "vote", 1) for ms in (5, 3, 4, 1)]
    for event in events:
        log.add(event)
    assert (log.events(), log.traffic.complete_from_ms) == (sorted(events), 0)
