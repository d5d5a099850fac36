"""The work budget under floods of requests and of guests' actions, in virtual time (PROTOCOL 8)."""

import itertools
from collections import Counter

import pytest

from consensus.crypto.signing import PublicKey, verify
from consensus.protocol.messages import GUEST_BATCH_BYTES_MAX, FrameType
from node.replica.effects import PeerId
from node.replica.peer_budget import (
    BATCHED_US,
    BLOCK_US,
    POSTPONED_FRAMES_MAX,
    RELAYED_FRAMES_MAX,
    PeerBudget,
    Stopwatch,
)

VALIDATOR, HONEST = PeerId(1), PeerId(4)
FLOODERS = [PeerId(slot) for slot in range(5, 21)]
REQUEST, ACTION = bytes((FrameType.GET_BLOCKS,)), bytes((FrameType.ACTION,))
REQUEST_MS = 15
"""The cost of a request for many blocks."""
CHEATER, VOTE = PeerId(2), bytes((FrameType.VOTE,))
TAP, JUNK, NEW = (bytes((FrameType.GUEST_BATCH, number)) for number in range(3))
"""Batches with one action, with useless actions, and with `NEW_ACTIONS` new ones."""
JUNK_MS, NEW_ACTIONS = 5, 40


class Node:
    """Passes frames through the budget of a node at a table with four validators."""

    def __init__(self, stopwatch: Stopwatch | None = None) -> None:
        self.budget = PeerBudget(verify, lambda _: None, stopwatch or Stopwatch())
        self.budget.set_validators(range(4))
        self.now_ms = 1_000
        self.handled = Counter[int]()

    def step(self, batch: list[tuple[PeerId, bytes]]) -> None:
        """Receive a batch and advance the time by one millisecond."""
        for peer, frame in self.budget.schedule(batch, self.now_ms):
            self.handled[peer] += 1
            if frame == REQUEST:
                self.budget.charge_blocks(REQUEST_MS * 1_000 // BLOCK_US)
            elif frame == JUNK:
                self.budget.charge_batch(JUNK_MS * 1_000 // BATCHED_US, new=0)
            elif frame == NEW:
                for _ in range(NEW_ACTIONS):
                    self.budget.verify(PublicKey(b""), b"", b"")
                self.budget.charge_batch(NEW_ACTIONS, new=NEW_ACTIONS)
        self.now_ms += 1

    def flood(self, *others: tuple[PeerId, bytes]) -> None:
        """Like `step`, with ten requests from each flooder whose link is being read."""
        flooders = [peer for peer in FLOODERS if peer not in self.budget.postponed]
        self.step([(peer, REQUEST) for peer in flooders for _ in range(10)] + list(others))


def test_non_validators_together_get_a_quarter_of_the_time_and_do_not_delay_validators() -> None:
    node = Node()
    for _ in range(4_000):
        node.flood((VALIDATOR, ACTION))
    assert node.handled.pop(VALIDATOR) == 4_000
    assert 1_000 <= node.handled.total() * REQUEST_MS <= 1_100


def test_playing_follower_waits_for_at_most_one_request_of_a_flood() -> None:
    node = Node()
    for _ in range(2_000):
        node.flood()
    for count in range(1, 21):
        node.flood((HONEST, ACTION))
        for _ in range(4 * REQUEST_MS + 2):
            node.flood()
        assert node.handled[HONEST] == count


def test_follower_that_catches_up_during_a_flood_gets_an_equal_share() -> None:
    node = Node()
    for _ in range(5_000):
        node.flood(*([] if HONEST in node.budget.postponed else [(HONEST, REQUEST)]))
    assert node.handled[HONEST] >= node.handled.total() // (len(FLOODERS) + 1)


def test_postponed_requests_are_gone_about_a_second_after_a_flood() -> None:
    node = Node()
    for _ in range(1_000):
        node.flood()
    for _ in range(1_100):
        node.step([])
    assert not node.budget.postponed


def test_catch_up_sent_to_offline_members_does_not_use_the_shared_budget() -> None:
    node = Node()
    for peer in FLOODERS * 1_000:
        node.budget.charge_send(peer, ACTION, node.now_ms)
    node.step([(HONEST, ACTION)])
    assert node.handled[HONEST] == 1


def test_validator_is_not_charged_for_frames_that_it_did_not_request() -> None:
    node = Node()
    node.step([(VALIDATOR, ACTION)])
    for _ in range(10_000):
        node.budget.charge_send(VALIDATOR, ACTION, node.now_ms)
    node.step([(VALIDATOR, ACTION)])
    assert node.handled[VALIDATOR] == 2


def test_responses_are_charged_to_the_validator_that_requested_them() -> None:
    node = Node()
    node.step([(VALIDATOR, ACTION)])
    node.budget.charge_send(VALIDATOR, bytes(20 << 20), node.now_ms - 1)
    node.step([(VALIDATOR, ACTION)])
    assert list(node.budget.postponed) == [VALIDATOR]


def test_frames_beyond_the_postponement_limit_are_dropped_and_later_ones_are_handled() -> None:
    node = Node()
    node.step([(VALIDATOR, ACTION)] * 10_000)
    assert len(node.budget.postponed[VALIDATOR]) == POSTPONED_FRAMES_MAX
    for _ in range(100):
        node.step([])
    assert not node.budget.postponed
    handled = node.handled[VALIDATOR]
    node.step([(VALIDATOR, ACTION)])
    assert node.handled[VALIDATOR] == handled + 1 < 10_000


def test_responses_are_charged_to_the_shared_budget() -> None:
    node = Node()
    node.step([(FLOODERS[0], ACTION)])
    node.budget.charge_send(FLOODERS[0], bytes(10 << 20), node.now_ms - 1)
    node.step([(FLOODERS[1], ACTION)])
    assert list(node.budget.postponed) == [FLOODERS[1]]


def test_peer_is_not_charged_for_a_minute_in_which_the_node_was_suspended() -> None:
    clock_ns = itertools.count(0, 60 * 10**9)
    node = Node(Stopwatch(lambda: next(clock_ns)))
    node.step([(VALIDATOR, ACTION)] * 2)
    assert node.budget.deadline_ms is not None
    assert node.budget.deadline_ms < node.now_ms + 1_000
    for _ in range(1_000):
        node.step([])
    assert node.handled[VALIDATOR] == 2


def test_vote_overtakes_the_actions_that_its_sender_has_relayed() -> None:
    node = Node()
    node.step([(VALIDATOR, JUNK)] * 500)
    assert node.handled[VALIDATOR] == 2, "one step does 10 ms of this work"
    for _ in range(1_000):
        batch = [(VALIDATOR, TAP), (VALIDATOR, VOTE)] if node.now_ms % 2 else [(VALIDATOR, VOTE)]
        assert next(node.budget.schedule(batch, node.now_ms)) == (VALIDATOR, VOTE)
        node.step([])
    assert node.budget.relayed
    assert not node.budget.postponed


def test_useless_relayed_actions_of_all_peers_together_get_a_quarter_of_the_time() -> None:
    node = Node()
    node.step([(peer, JUNK) for peer in (VALIDATOR, CHEATER, HONEST) for _ in range(500)])
    while node.now_ms < 5_000:
        assert node.budget.deadline_ms is not None
        node.now_ms = max(node.now_ms, node.budget.deadline_ms)
        node.step([])
    assert 1_000 <= node.handled.total() * JUNK_MS <= 1_100


def test_signatures_of_new_actions_do_not_use_the_guests_budget() -> None:
    node = Node()
    node.step([(VALIDATOR, NEW)] * 100)
    for _ in range(50):
        node.step([])
    assert not node.budget.relayed


@pytest.mark.parametrize("relayer", [VALIDATOR, HONEST])
def test_tap_gets_through_a_flood_of_relayed_actions(relayer: PeerId) -> None:
    node = Node()
    node.step([(peer, JUNK) for peer in (CHEATER, *FLOODERS) for _ in range(200)])
    for _ in range(1_000):
        node.step([])
    node.step([(relayer, TAP)])
    for _ in range(4 * JUNK_MS + 1):
        node.step([])
    assert node.handled[relayer] == 1


def test_all_followers_together_relay_as_much_as_one_validator() -> None:
    node = Node()
    node.step([(peer, JUNK) for peer in (VALIDATOR, *FLOODERS) for _ in range(200)])
    for _ in range(4_000):
        node.step([])
    assert 0.4 < node.handled[VALIDATOR] / node.handled.total() < 0.6


def test_peer_that_overfills_its_queue_of_relayed_actions_is_throttled() -> None:
    node = Node()
    node.step([(CHEATER, JUNK)] * 10_000)
    assert len(node.budget.relayed[CHEATER]) <= RELAYED_FRAMES_MAX
    assert list(node.budget.postponed) == [CHEATER]


def test_oversized_batch_is_not_queued_for_the_guests_budget() -> None:
    node = Node()
    node.step([(CHEATER, TAP + bytes(GUEST_BATCH_BYTES_MAX))] * RELAYED_FRAMES_MAX)
    assert not node.budget.relayed
    assert list(node.budget.postponed) == [CHEATER]
