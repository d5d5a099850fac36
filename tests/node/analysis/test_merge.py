"""Merging the events of several nodes in causal order."""

from itertools import islice

from hypothesis import given, strategies as st

from node.analysis.merge import merge
from node.analysis.timeline import TimelineEvent


def vote_event(ms: int, direction: str, peer: int, frame: bytes) -> TimelineEvent:
    return TimelineEvent(
        ms=ms, node="", kind="vote", direction=direction, peer=peer, frame_hash=frame
    )


def test_merge_orders_send_before_receipt_despite_clock_skew() -> None:
    sent = [
        vote_event(1_000, ">", -1, b"a"),
        vote_event(1_000, ">", 1, b"b"),
        vote_event(9_000, ">", 1, b"a"),
    ]
    received = [
        vote_event(10, "<", 0, b"a"),
        vote_event(20, "<", 0, b"b"),
        vote_event(30, "<", 0, b"lost"),
    ]
    nodes = {0: sent, 1: received}
    ordered = list(merge(nodes))
    assert ordered == [sent[0], received[0], sent[1], received[1], received[2], sent[2]]


def merged_by_definition(nodes):
    """Always take the earliest event, except for a receipt of which no copy is on its way yet."""
    queues, merged = {slot: list(events) for slot, events in nodes.items()}, []

    def is_send_of(sender, event, receiver, receipt):
        is_same = event.direction == ">" and event.frame_hash == receipt.frame_hash
        return is_same and sender == receipt.peer != receiver and event.peer in {-1, receiver}

    def is_early(slot, event):
        sent = sum(is_send_of(*pair, slot, event) for pair in merged)
        received = merged.count((slot, untimed(event)))
        later = (is_send_of(event.peer, each, slot, event) for each in queues.get(event.peer, ()))
        return event.direction == "<" and sent <= received and any(later)

    def untimed(event):
        return vote_event(0, event.direction, event.peer, event.frame_hash)

    while heads := [(is_early(n, each[0]), each[0].ms, n) for n, each in queues.items() if each]:
        *_, slot = min(heads)
        event = queues[slot].pop(0)
        merged.append((slot, untimed(event)))
        yield event


_TIMES, _FRAMES = st.integers(0, 5), st.sampled_from([b"a", b"b"])
_MESSAGES = st.builds(vote_event, _TIMES, st.just(">"), st.integers(-1, 3), _FRAMES) | st.builds(
    vote_event, _TIMES, st.just("<"), st.integers(0, 3), _FRAMES
)


@given(st.dictionaries(st.integers(0, 2), st.lists(_MESSAGES, max_size=10), min_size=2))
def test_merge_holds_back_exactly_the_receipts_that_precede_their_send(nodes):
    assert list(merge(nodes)) == list(merged_by_definition(nodes))


def test_merge_holds_only_one_event_of_each_node():
    class Receipts:
        taken = 0

        def __iter__(self):
            for ms in range(1, 1_001):
                self.taken = ms
                yield vote_event(ms, "<", 2, b"a")

    nodes = {0: Receipts(), 1: Receipts()}
    assert len(list(islice(merge(nodes), 20))) == 20
    assert sum(each.taken for each in nodes.values()) <= 22
