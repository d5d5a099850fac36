"""Faults that shipped in other systems of this family and that no test of a rule catches by itself.

The names say what went wrong there; `docs/testing.md` lists them all, with where they shipped.
"""

from consensus.beacon.block_items import BeaconContext
from consensus.beacon.state import BeaconState
from consensus.crypto.signing import verify
from consensus.encoding import decode_as, encode
from consensus.protocol.messages import FrameType
from tests.consensus.simplex.harness import CHAIN_ID, DELTA_MS, NULLIFY, Scene


def test_one_high_certificate_makes_a_node_ask_for_everything_below_it() -> None:
    # ava-labs #558 to #562.
    scene = Scene()
    scene.show(scene.certificate(NULLIFY, 50_000))
    scene.go(4 * DELTA_MS)
    assert scene.engine.view == 50_001
    assert len(scene.sent(FrameType.GET_CERT)) + len(scene.sent(FrameType.GET_BLOCKS)) <= 4


def test_a_proposer_whose_own_check_would_refuse_its_block() -> None:
    # CometBFT #5204: the proposer reads its block as everybody else will.
    scene = Scene(leads=3)
    scene.work()
    for view in (1, 2):
        scene.show(scene.certificate(NULLIFY, view))
    scene.go()
    [(header, body)] = scene.proposals()
    reader = Scene()
    assert reader.engine._check_proposal(header, body) == ""


def test_a_verdict_on_dice_that_only_memory_holds() -> None:
    # Sui #26856, iota #12867: whether a dealer shared a secret is part of the state root.
    scene = Scene()
    context = BeaconContext(CHAIN_ID, 0, scene.validators, verify)
    state = BeaconState.genesis(context)
    first, *others = state.leaves()
    next_batch, _, dealt = decode_as(first, tuple[int, int, tuple[bytes, ...]])
    caught = BeaconState.from_leaves(context, (encode((next_batch, 1, dealt)), *others))
    assert caught.is_faulty(0)
    assert not state.is_faulty(0)
    assert caught.root() != state.root()
