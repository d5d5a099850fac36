"""PROTOCOL 7: the engine reports malformed and misdirected messages, and never raises."""

from consensus.crypto.signing import Envelope, parse_envelope
from consensus.protocol.messages import (
    NO_DIGEST,
    Blocks,
    Certificate,
    FrameType,
    GetBlocks,
    GetCert,
    Proposal,
    Status,
    vote_payload,
)
from tests.consensus.simplex.harness import NOTARIZE, NULLIFY, Scene

# Other messages.


def test_what_is_not_for_the_engine_is_reported_and_never_raises() -> None:
    scene = Scene()
    scene.tell(scene.others[0], FrameType.GET_REVEAL, GetCert(0, 1))
    scene.tell(
        scene.others[0], FrameType.HAVE, parse_envelope(scene.envelope(0, NULLIFY, 1, NO_DIGEST))
    )
    scene.go()
    assert [peer for peer, _ in scene.faults()] == [scene.others[0]]


def test_garbage_of_every_kind_is_a_report_and_nothing_else() -> None:
    scene = Scene()
    bad = scene.others[0]
    kid = scene.validators.kids[bad]
    scene.tell(bad, FrameType.VOTE, Envelope(kid, b"\x80", bytes(64)))
    scene.tell(bad, FrameType.VOTE, Envelope(bytes(8), b"\x80", bytes(64)))  # type: ignore[arg-type]
    scene.tell(
        bad, FrameType.VOTE, Envelope(kid, vote_payload(NOTARIZE, 0, 1, NO_DIGEST), bytes(64))
    )
    scene.tell(
        bad, FrameType.VOTE, Envelope(kid, vote_payload(NULLIFY, 0, 1, b"1" * 32), bytes(64))
    )
    scene.tell(bad, FrameType.PROPOSAL, Proposal(b"", b"", b""))
    scene.tell(
        bad, FrameType.CERTIFICATE, Certificate(1, 0, 1, b"1" * 32, b"\x07", (bytes(64),) * 3)
    )
    scene.tell(bad, FrameType.BLOCKS, Blocks(bytes(32), (), ()))
    scene.tell(bad, FrameType.GET_BLOCKS, GetBlocks(bytes(32), 1, 0))
    scene.tell(bad, FrameType.GET_CERT, GetCert(0, 2**63 - 1))
    scene.tell(
        bad, FrameType.STATUS, Status(0, 0, 2**63 - 1, 0, 2**63 - 1, bytes(32), 2**63 - 1, 7)
    )
    scene.go()
    assert scene.votes() == []
    assert [peer for peer, _ in scene.faults()] == [bad] * 6
