"""Version skew: nodes drop a peer's unknown messages and process the rest (PROTOCOL 6)."""

from itertools import pairwise
from random import Random
from typing import override

import pytest

from consensus.crypto.signing import Envelope, KeyId, build_envelope
from consensus.encoding import DecodeError, decode_as, encode
from consensus.protocol.effects import PeerFault
from consensus.protocol.messages import FrameType, Header, Proposal, VotePayload, frame, parse_frame
from netsim import Invariant, TableView
from netsim.cluster.version_skew import UNKNOWN_FRAME_TYPES, VersionSkew
from netsim.runner.simulate import simulate
from netsim.scenario.parse import parse_scenario
from netsim.scenario.resolve import resolve
from netsim.scenario.schema import ScenarioError, VersionChange
from netsim.tiers.core.run import CoreTierRun
from netsim.tiers.registry import Registry

SCENARIO_TEMPLATE = """
name = "mixed"
tier = "{tier}"
duration = "{duration}"
[nodes]
count = 4
[[fault]]
kind = "version"
at = "500ms"
for = "{length}"
nodes = {nodes}
speaks = "{speaks}"
changes = {changes}
adds = {adds}
[expect]
counters = ["skewed_messages", "restarts"]
"""
CRASH_NODE_0 = """
[[fault]]
kind = "crash"
at = "600ms"
for = "1h"
nodes = [0]
"""


def skew_scenario(nodes: str = "[3]", **changes: str) -> str:
    """Return the text of a scenario in which `nodes` temporarily run a different version."""
    defaults = {"tier": "core", "duration": "12s", "length": "11s", "speaks": "newer"}
    return SCENARIO_TEMPLATE.format(
        nodes=nodes, **{**defaults, "changes": "0.3", "adds": "0.3", **changes}
    )


@pytest.mark.slow
def test_votes_of_newer_version_peer_count_although_it_also_sends_unknown_frames() -> None:
    text = skew_scenario(changes="0.0", adds="1.0") + CRASH_NODE_0
    faults: list[str] = []

    class CollectFaults(Invariant):
        @override
        def on_effect(self, table: TableView, node: int, effect: object) -> None:
            match effect:
                case PeerFault(_, fault):
                    faults.append(fault)
                case _:
                    pass

    registry = Registry(invariants={"faults": CollectFaults})
    run = CoreTierRun(resolve(parse_scenario(text), 1), 1, registry=registry)
    heights = []
    for at_ms in (3_000, 11_000):
        run.advance(at_ms)
        heights.append([replica.final.height for replica in run.cluster.replicas[1:]])
    # node 0 is down, so the newer peer's vote is needed
    assert min(heights[1]) > max(heights[0]) + 20
    run.advance(600_000)
    assert run.violation is None
    assert all("unknown frame type" in text or "is not allowed" in text for text in faults), faults
    assert len(faults) > 300


@pytest.mark.slow
def test_full_node_simulation_finalizes_blocks_when_quorum_needs_a_newer_version_peer() -> None:
    text = (
        skew_scenario(tier="node", duration="6s", length="5s", changes="0.0", adds="0.1")
        + CRASH_NODE_0
    )
    outcome, run = simulate(parse_scenario(text), 1, trace_limit=20_000)
    assert (outcome.violations, outcome.verdict) == ((), "ok")
    final_times = [event.ms for event in run.traces[0] if event.kind == "final"]
    assert sum(2_000 < ms < 5_500 for ms in final_times) > 5


@pytest.mark.slow
@pytest.mark.parametrize("speaks", ["newer", "older"])
def test_peer_with_half_of_its_messages_undecodable_causes_no_long_stall(speaks: str) -> None:
    text = skew_scenario(speaks=speaks, changes="0.5") + "[liveness]\nrolls = 0\n"
    outcome, run = simulate(parse_scenario(text), 2, trace_limit=20_000)
    assert (outcome.violations, outcome.verdict) == ((), "ok")
    final_times = [event.ms for event in run.traces[0] if event.kind == "final"]
    assert max(later - earlier for earlier, later in pairwise(final_times)) < 3_000


def test_table_resumes_after_all_nodes_return_from_incompatible_version() -> None:
    outcome, _ = simulate(parse_scenario(skew_scenario('"all"', changes="0.9")), 1)
    assert (outcome.violations, outcome.verdict) == ((), "ok")


@pytest.mark.slow
@pytest.mark.parametrize("strategy", ["sync-liar", "block-corrupter"])
def test_byzantine_node_combined_with_version_skew_violates_no_invariant(strategy: str) -> None:
    crash_and_loss = (
        '[[fault]]\nkind = "crash"\nat = "2s"\nfor = "1s"\nnodes = [3]\n[link]\nloss = 0.2\n'
    )
    byzantine = f'[[byzantine]]\nstrategy = "{strategy}"\nnodes = [1]\n'
    text = skew_scenario(
        "[1, 3]", changes="0.5", adds="0.0", duration="5s", length="4s", speaks="older"
    )
    outcome, _ = simulate(parse_scenario(text + crash_and_loss + byzantine), 5)
    assert outcome.violations == ()


def make_skew(speaks: str, **fractions: float) -> VersionSkew:
    text = skew_scenario(
        speaks=speaks, **{name: str(fraction) for name, fraction in fractions.items()}
    )
    [fault] = parse_scenario(text).fault
    assert isinstance(fault, VersionChange)
    return VersionSkew(Random(1), fault)


VOTE = VotePayload(kind=1, epoch=0, view=1, digest=bytes(32))


@pytest.mark.parametrize("speaks", ["newer", "older"])
def test_version_skew_rewrites_messages_so_that_they_fail_to_decode(speaks: str) -> None:
    skew = make_skew(speaks, changes=1.0, adds=0.0)
    signed = build_envelope(KeyId(bytes(8)), encode(VOTE), bytes(64))
    [rewritten] = skew.rewrite(frame(FrameType.VOTE, signed))
    frame_type, message = parse_frame(rewritten)
    assert frame_type is FrameType.VOTE
    assert isinstance(message, Envelope)
    with pytest.raises(DecodeError):
        decode_as(message.payload, VotePayload)
    [rewritten] = skew.rewrite(frame(FrameType.GET_CERT, encode((0, 1))))
    with pytest.raises(DecodeError):
        parse_frame(rewritten)
    assert skew.skewed_frames == 2


@pytest.mark.parametrize("data", [b"\x01", b"\x13\x01", b"\x13", b"\x10\x83\x00\x00\x00", b"\xff?"])
def test_version_skew_leaves_malformed_frames_unchanged(data: bytes) -> None:
    assert make_skew("newer", changes=1.0, adds=0.0).rewrite(data) == [data]


def test_block_header_of_newer_version_fails_to_decode() -> None:
    zeros = bytes(32)
    header = Header(1, zeros, 0, 1, 1, 1, 0, zeros, 0, 0, zeros, zeros, zeros)
    proposal = Proposal(encode(header), b"", b"")
    [rewritten] = make_skew("newer", changes=1.0, adds=0.0).rewrite(
        frame(FrameType.PROPOSAL, proposal)
    )
    _, message = parse_frame(rewritten)
    assert isinstance(message, Proposal)
    with pytest.raises(DecodeError, match="Expected `int` <= 1"):
        decode_as(message.header, Header)


def test_version_skew_adds_unknown_frame_and_keeps_original() -> None:
    skew = make_skew("newer", changes=0.0, adds=1.0)
    for _ in range(200):
        frames = skew.rewrite(b"\x01known")
        frames.remove(b"\x01known")
        [unknown] = frames
        assert unknown[0] in UNKNOWN_FRAME_TYPES
        with pytest.raises(DecodeError, match=r"unknown frame type|is not allowed on a table link"):
            parse_frame(unknown)


def test_version_fault_is_rejected_in_multi_process_simulation() -> None:
    with pytest.raises(ScenarioError, match="of kind version needs tier core or node"):
        parse_scenario(skew_scenario(tier="process"))
