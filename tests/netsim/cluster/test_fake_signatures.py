"""Stand-in signatures are Ed25519's in all but their bytes, and no cheat can make another's."""

# mypy: disable-error-code="explicit-override"
# The decorator is of Python 3.12.

from collections.abc import Iterable
from itertools import pairwise

import pytest
from msgspec.structs import replace

import netsim.byzantine.strategies
import netsim.cluster.craps_cluster
from consensus.crypto.signing import PublicKey, SigningKey, build_envelope, parse_envelope, verify
from consensus.protocol.effects import Send
from consensus.protocol.messages import FrameType, frame
from netsim.byzantine.consensus_attacks import Adversary, Quiet, flip, to_each
from netsim.cluster.counter_cluster import FakeSignatureScheme, FakeSigningKey
from netsim.model.trace import TraceEvent
from netsim.runner.simulate import simulate
from netsim.scenario.schema import parse_scenario
from node.replica.effects import PeerId

BETS = (
    'name = "same"\nduration = "6s"\n[nodes]\ncount = 4\n[workload]\nkind = "bets"\n'
    "bets_per_s = 4.0\n[liveness]\nrolls = 0\n"
)
STORM = (
    "[link]\nloss = 0.1\nduplication = 0.1\nreplay = 0.05\n"
    '[[fault]]\nkind = "crash"\nat = "1s"\nevery = "exp(1s)"\nfor = "exp(500ms)"\n'
    '[[fault]]\nkind = "partition"\nat = "1s..3s"\nfor = "1s"\n'
)
PLAY = 'name = "both"\nduration = "5s"\n[nodes]\ncount = 4\n[liveness]\nrolls = 0\n'


def cheat(strategy: str) -> str:
    return f'[[byzantine]]\nstrategy = "{strategy}"\n'


def happenings(text: str, signatures: str) -> tuple[list[TraceEvent], dict[str, int]]:
    """Return every frame with its time, size and receiver, and all else that happened."""
    scenario = replace(parse_scenario(text), signatures=signatures)
    outcome, run = simulate(scenario, 1, keep=1_000_000)
    assert outcome.violations == ()
    return run.happenings[0], dict(outcome.marks)


def until_seal(happened: list[TraceEvent]) -> list[TraceEvent]:
    """Return what happened up to the first seal: its hash, with signatures in it, orders leaders."""
    finals = [(i, int(h.text.split()[2])) for i, h in enumerate(happened) if h.what == "final"]
    sealed = [i for (i, view), (_, after) in pairwise(finals) if after < view]
    return happened[: sealed[0]] if sealed else happened


@pytest.mark.parametrize(
    ("more", "seals"),
    [
        (STORM, False),
        (cheat("thief"), False),
        (cheat("equivocator"), True),
    ],
)
def test_a_run_is_the_same_under_both_schemes_but_for_the_bytes(more: str, seals: bool) -> None:
    stand_in, marks = happenings(BETS + more, "stand-in")
    real, real_marks = happenings(BETS + more, "ed25519")
    assert real_marks == marks
    assert bool(marks.get("epochs")) == seals
    assert until_seal(real) == until_seal(stand_in)
    assert len(until_seal(real)) > 200
    assert seals or real == stand_in


class _Key(FakeSigningKey):
    """Signs with a real key at the same time."""

    __slots__ = ("_real", "_scheme")

    def __init__(self, seed: bytes, scheme: "CheckedSignatures") -> None:
        super().__init__(seed)
        self._real, self._scheme = SigningKey(seed), scheme

    def sign(self, message: bytes) -> bytes:
        tag = super().sign(message)
        self._scheme.real[tag] = self._real.sign(message)
        self._scheme.signed[self.public_key, message] = None
        return tag


class CheckedSignatures(FakeSignatureScheme):
    """Asks three about each signature: the stand-in, Ed25519, and whether its owner ever made it."""

    made: "CheckedSignatures"

    def __init__(self, keys: Iterable[FakeSigningKey]) -> None:
        super().__init__(tuple(keys))
        self.real: dict[bytes, bytes] = {}
        self.signed: dict[tuple[PublicKey, bytes], None] = {}
        self.verdicts = {True: 0, False: 0}
        CheckedSignatures.made = self

    def make(self, seed: bytes) -> FakeSigningKey:
        super().make(seed)
        return _Key(seed, self)  # its owner's; whoever verifies has the plain one

    def verify(self, key: PublicKey, message: bytes, signature: bytes, /) -> bool:
        was_signed = (key, message) in self.signed
        verdict = super().verify(key, message, signature)
        assert verdict == verify(key, message, self.real.get(signature, signature))
        assert verdict <= was_signed
        self.verdicts[verdict] += 1
        return verdict


class Copycat(Quiet):
    """Puts signatures that it heard under other words, other names and other kinds of message."""

    def __init__(self) -> None:
        self._heard: list[bytes] = []

    def hear(self, me: Adversary, sender: int, data: bytes) -> Iterable[Send[PeerId]]:
        if data[0] not in {FrameType.VOTE, FrameType.ACTION, FrameType.REVEAL}:
            return
        self._heard.append(data[1:])
        one = parse_envelope(me.rng.choice(self._heard))
        other = parse_envelope(data[1:])
        number = FrameType(data[0])
        kid = me.seat.validators.kids[sender]
        own = me.seat.key.sign(other.payload)
        forged = (
            build_envelope(other.kid, one.payload, other.signature),
            build_envelope(one.kid, other.payload, other.signature),
            build_envelope(kid, other.payload, own),
            build_envelope(other.kid, other.payload, flip(other.signature, me.rng)),
            build_envelope(other.kid, flip(other.payload, me.rng), other.signature),
        )
        for each in forged:
            yield from to_each(me.others, frame(number, each))


@pytest.mark.parametrize(
    "strategy", ["", "equivocator", "babbler", "thief", "false-sharer", "liar"]
)
def test_each_verdict_of_the_stand_in_is_that_of_ed25519(
    monkeypatch: pytest.MonkeyPatch, strategy: str
) -> None:
    monkeypatch.setattr(netsim.cluster.craps_cluster, "FakeSignatureScheme", CheckedSignatures)
    outcome, _ = simulate(parse_scenario(PLAY + (cheat(strategy) if strategy else "")), 2)
    assert outcome.violations == ()
    assert CheckedSignatures.made.verdicts[True] > 500
    assert bool(CheckedSignatures.made.verdicts[False]) >= (strategy in {"babbler", "thief"})


def test_no_signature_that_a_cheat_puts_together_is_taken_for_another_s(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(netsim.cluster.craps_cluster, "FakeSignatureScheme", CheckedSignatures)
    monkeypatch.setitem(netsim.byzantine.strategies._STRATEGIES, "silent", Copycat)
    outcome, _ = simulate(parse_scenario(PLAY + cheat("silent")), 2)
    assert outcome.violations == ()
    assert CheckedSignatures.made.verdicts[False] > 200


def test_a_key_that_nobody_has_verifies_nothing() -> None:
    scheme = FakeSignatureScheme([])
    key, message = SigningKey(bytes(32)), b"message"
    assert not scheme.verify(key.public_key, message, key.sign(message))
