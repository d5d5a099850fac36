"""Regression tests for bugs that shipped in other BFT systems.

No test of a single protocol rule would catch these bugs. Each test names the system affected.
"""

from consensus.beacon.block_items import BeaconContext
from consensus.beacon.state import BeaconState
from consensus.crypto.signing import verify
from consensus.encoding import decode_as, encode
from consensus.protocol.messages import FrameType
from tests.consensus.simplex.harness import CHAIN_ID, DELTA_MS, NULLIFY, CoordinatorHarness


def test_certificate_for_a_distant_view_causes_only_a_few_requests() -> None:
    # ava-labs #558 to #562: one high certificate made a node request everything below it.
    harness = CoordinatorHarness()
    harness.receive_certificate(harness.make_certificate(NULLIFY, 50_000))
    harness.advance(4 * DELTA_MS)
    assert harness.coordinator.view == 50_001
    assert (
        len(harness.sent_frames(FrameType.GET_CERT))
        + len(harness.sent_frames(FrameType.GET_BLOCKS))
        <= 4
    )


def test_leaders_own_proposal_passes_validation_at_another_node() -> None:
    # CometBFT #5204: a proposer built a block that its own validation would reject.
    harness = CoordinatorHarness(leads_view=3)
    harness.add_action()
    for view in (1, 2):
        harness.receive_certificate(harness.make_certificate(NULLIFY, view))
    harness.advance()
    [(header, body)] = harness.sent_proposals()
    other_node = CoordinatorHarness()
    assert other_node.coordinator._check_proposal(header, body) == ""


def test_flag_that_marks_a_secret_dealer_as_faulty_is_part_of_the_state_root() -> None:
    # Sui #26856, iota #12867: a beacon result was kept only in memory.
    harness = CoordinatorHarness()
    context = BeaconContext(CHAIN_ID, 0, harness.validators, verify)
    state = BeaconState.genesis(context)
    first, *others = state.leaves()
    next_batch, _, dealings = decode_as(first, tuple[int, int, tuple[bytes, ...]])
    with_faulty_dealer = BeaconState.from_leaves(
        context, (encode((next_batch, 1, dealings)), *others)
    )
    assert with_faulty_dealer.is_faulty(0)
    assert not state.is_faulty(0)
    assert with_faulty_dealer.root() != state.root()
