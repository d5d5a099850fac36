"""Fake signatures behave like Ed25519 signatures, and Byzantine nodes cannot forge them."""

from collections.abc import Iterable
from itertools import pairwise
from typing import override

import pytest
from msgspec.structs import replace

import netsim.byzantine.strategies
import netsim.cluster.replica_cluster
from consensus.crypto.signing import PublicKey, SigningKey, build_envelope, parse_envelope, verify
from consensus.protocol.effects import Send
from consensus.protocol.messages import FrameType, frame
from netsim.byzantine.consensus_attacks import Adversary, HonestStrategy, flip_bit, send_to_all
from netsim.cluster.fake_signatures import FakeSignatureScheme, FakeSigningKey
from netsim.runner.simulate import simulate
from netsim.scenario.parse import parse_scenario
from node.analysis.event_log import TraceEvent
from node.replica.effects import PeerId

BETS_SCENARIO = (
    'name = "same"\nduration = "6s"\n[nodes]\ncount = 4\n[workload]\nkind = "bets-only"\n'
    "bets_per_s = 4.0\n[liveness]\nrolls = 0\n"
)
FAULTS = (
    "[link]\nloss = 0.1\nduplication = 0.1\nreplay = 0.05\n"
    '[[fault]]\nkind = "crash"\nat = "1s"\nevery = "exp(1s)"\nfor = "exp(500ms)"\n'
    '[[fault]]\nkind = "partition"\nat = "1s..3s"\nfor = "1s"\n'
)
PLAY_SCENARIO = 'name = "both"\nduration = "5s"\n[nodes]\ncount = 4\n[liveness]\nrolls = 0\n'


def byzantine_section(strategy: str) -> str:
    return f'[[byzantine]]\nstrategy = "{strategy}"\n'


def run_traced(text: str, signatures: str) -> tuple[list[TraceEvent], dict[str, int]]:
    """Run a scenario with a signature scheme and return its trace and counters."""
    scenario = replace(parse_scenario(text), signatures=signatures)
    outcome, run = simulate(scenario, 1, trace_limit=1_000_000)
    assert outcome.violations == ()
    # The text of a message has block hashes, which cover signatures.
    events = [event._replace(text="") if event.peer >= 0 else event for event in run.traces[0]]
    return events, dict(outcome.counters)


def until_seal(events: list[TraceEvent]) -> list[TraceEvent]:
    """Return the events before the first seal.

    The seal's hash covers signatures and sets the leader order, so later events differ between
    signature schemes.
    """
    finals = [
        (i, int(event.text.split()[2])) for i, event in enumerate(events) if event.kind == "final"
    ]
    sealed = [i for (i, view), (_, after) in pairwise(finals) if after < view]
    return events[: sealed[0]] if sealed else events


@pytest.mark.slow
@pytest.mark.simulation
@pytest.mark.parametrize(
    ("extra", "has_seal"),
    [
        (FAULTS, False),
        (byzantine_section("thief"), False),
        (byzantine_section("equivocator"), True),
    ],
)
def test_fake_and_ed25519_signatures_produce_same_trace_until_first_epoch_ends(
    extra: str, has_seal: bool
) -> None:
    fake, counters = run_traced(BETS_SCENARIO + extra, "fake")
    real, real_counters = run_traced(BETS_SCENARIO + extra, "ed25519")
    assert real_counters == counters
    assert bool(counters.get("epochs")) == has_seal
    assert until_seal(real) == until_seal(fake)
    assert len(until_seal(real)) > 200
    assert has_seal or real == fake


class _DualKey(FakeSigningKey):
    """A fake signing key that also records a real Ed25519 signature for each message."""

    __slots__ = ("_real", "_scheme")

    def __init__(self, seed: bytes, scheme: CheckedSignatures) -> None:
        super().__init__(seed)
        self._real, self._scheme = SigningKey(seed), scheme

    @override
    def sign(self, message: bytes) -> bytes:
        tag = super().sign(message)
        self._scheme.real[tag] = self._real.sign(message)
        self._scheme.signed[self.public_key, message] = None
        return tag


class CheckedSignatures(FakeSignatureScheme):
    """A fake scheme that compares each result with Ed25519 and with what was signed."""

    latest: CheckedSignatures

    def __init__(self, keys: Iterable[FakeSigningKey]) -> None:
        super().__init__(tuple(keys))
        self.real: dict[bytes, bytes] = {}
        self.signed: dict[tuple[PublicKey, bytes], None] = {}
        self.verdicts = {True: 0, False: 0}
        CheckedSignatures.latest = self

    @override
    def make(self, seed: bytes) -> FakeSigningKey:
        super().make(seed)
        # the signer gets this key; verification uses the plain fake key
        return _DualKey(seed, self)

    @override
    def verify(self, key: PublicKey, message: bytes, signature: bytes, /) -> bool:
        was_signed = (key, message) in self.signed
        verdict = super().verify(key, message, signature)
        assert verdict == verify(key, message, self.real.get(signature, signature))
        assert verdict <= was_signed
        self.verdicts[verdict] += 1
        return verdict


class SignatureForger(HonestStrategy):
    """Reuses received signatures with other payloads, signers and message types."""

    def __init__(self) -> None:
        self._envelopes: list[bytes] = []

    @override
    def on_receive(self, adversary: Adversary, sender: int, data: bytes) -> Iterable[Send[PeerId]]:
        if data[0] not in {FrameType.VOTE, FrameType.ACTION, FrameType.REVEAL}:
            return
        self._envelopes.append(data[1:])
        earlier = parse_envelope(adversary.rng.choice(self._envelopes))
        current = parse_envelope(data[1:])
        frame_type = FrameType(data[0])
        kid = adversary.context.validators.kids[sender]
        own_signature = adversary.context.key.sign(current.payload)
        forged = (
            build_envelope(current.kid, earlier.payload, current.signature),
            build_envelope(earlier.kid, current.payload, current.signature),
            build_envelope(kid, current.payload, own_signature),
            build_envelope(
                current.kid, current.payload, flip_bit(current.signature, adversary.rng)
            ),
            build_envelope(
                current.kid, flip_bit(current.payload, adversary.rng), current.signature
            ),
        )
        for envelope in forged:
            yield from send_to_all(adversary.others, frame(frame_type, envelope))


@pytest.mark.slow
@pytest.mark.simulation
@pytest.mark.parametrize("strategy", ["random-voter", "thief"])
def test_fake_verification_always_agrees_with_ed25519(
    monkeypatch: pytest.MonkeyPatch, strategy: str
) -> None:
    monkeypatch.setattr(netsim.cluster.replica_cluster, "FakeSignatureScheme", CheckedSignatures)
    outcome, _ = simulate(parse_scenario(PLAY_SCENARIO + byzantine_section(strategy)), 2)
    assert outcome.violations == ()
    assert CheckedSignatures.latest.verdicts[True] > 500
    assert CheckedSignatures.latest.verdicts[False]


@pytest.mark.slow
@pytest.mark.simulation
def test_forgeries_built_from_received_signatures_are_rejected(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(netsim.cluster.replica_cluster, "FakeSignatureScheme", CheckedSignatures)
    monkeypatch.setitem(netsim.byzantine.strategies.STRATEGIES, "silent", SignatureForger)
    outcome, _ = simulate(parse_scenario(PLAY_SCENARIO + byzantine_section("silent")), 2)
    assert outcome.violations == ()
    assert CheckedSignatures.latest.verdicts[False] > 200


def test_fake_scheme_rejects_signature_from_unregistered_key() -> None:
    scheme = FakeSignatureScheme([])
    key, message = SigningKey(bytes(32)), b"message"
    assert not scheme.verify(key.public_key, message, key.sign(message))
