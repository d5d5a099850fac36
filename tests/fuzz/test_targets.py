"""Run each fuzz target on its seeds and its past findings, without atheris."""

from random import Random

import pytest

from consensus.crypto.signing import Domain, sign_envelope
from consensus.encoding import encode
from tests.fuzz.structure import Attacker, mutate
from tests.fuzz.targets import FINDINGS, TARGETS
from tests.transport.links import A

pytestmark = [pytest.mark.simulation, pytest.mark.slow]


@pytest.mark.parametrize("name", TARGETS)
def test_seeds_get_past_all_checks_and_past_findings_no_longer_fail(name: str) -> None:
    target = TARGETS[name]
    accepted = [target.run(target.decode(seed)) for seed in target.encoded_seeds()]
    assert accepted
    assert all(accepted), accepted
    for path in sorted(FINDINGS.glob(f"{name}/*")):
        target.run(target.decode(path.read_bytes()))


def test_mutation_inside_a_nested_envelope_gets_a_valid_signature() -> None:
    def signed_frame(*payload: int) -> bytes:
        return b"\7" + encode([sign_envelope(A.identity, Domain.ACK, bytes(32), encode(payload))])

    attacker, rng = Attacker(bytes(32), A.identity), Random(0)
    seed = attacker.unsign(signed_frame(1, 7))
    assert signed_frame(1, 8) in {attacker.sign(mutate(seed, rng, bytes)) for _ in range(200)}
