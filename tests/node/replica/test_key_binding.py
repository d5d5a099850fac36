"""The signatures that tie a computer's keys to its identity (PROTOCOL 13.4)."""

from msgspec.structs import replace

from consensus.crypto.signing import verify
from consensus.encoding import digest
from node.replica.key_binding import BoundKeys, are_keys_proven, bind_keys, prove_key
from tests.node.replica.memberships import key_of, make_member, signer_of

ANNA, CHAIN = make_member("anna"), digest("chain", b"1")
PROOF = prove_key(signer_of("anna vote"), ANNA.identity, CHAIN)


def bound_by(name: str, consensus_key: bytes) -> BoundKeys:
    binding = bind_keys(signer_of(name), consensus_key, ANNA.dealing_key)
    return BoundKeys(consensus_key, ANNA.dealing_key, binding)


def test_binding_is_valid_only_for_its_identity_and_both_of_its_keys() -> None:
    assert ANNA.keys.belong_to(ANNA.identity, verify)
    assert not ANNA.keys.belong_to(key_of("ben"), verify)
    assert not replace(ANNA.keys, consensus_key=key_of("other")).belong_to(ANNA.identity, verify)
    assert not replace(ANNA.keys, dealing_key=bytes(32)).belong_to(ANNA.identity, verify)
    assert not replace(ANNA.keys, binding=b"").belong_to(ANNA.identity, lambda *_signed: True)


def test_key_proof_is_valid_only_for_its_key_member_and_table() -> None:
    assert are_keys_proven(ANNA.keys, PROOF, ANNA.identity, CHAIN, verify)
    assert not are_keys_proven(ANNA.keys, b"", ANNA.identity, CHAIN, lambda *_signed: True)
    assert not are_keys_proven(ANNA.keys, PROOF, ANNA.identity, digest("chain", b"2"), verify)
    copied = bound_by("ben", ANNA.consensus_key)
    assert not are_keys_proven(copied, PROOF, key_of("ben"), CHAIN, verify)
    other = bound_by("anna", key_of("other"))
    assert not are_keys_proven(other, PROOF, ANNA.identity, CHAIN, verify)


def test_keys_without_their_binding_cannot_be_registered() -> None:
    """A state that listed them would be false, and every node that downloads it would halt."""
    unbound = bound_by("ben", ANNA.consensus_key)
    assert not are_keys_proven(unbound, PROOF, ANNA.identity, CHAIN, verify)


def test_consensus_key_of_small_order_is_refused_whatever_its_proof() -> None:
    weak = bound_by("anna", bytes(32))
    assert not are_keys_proven(weak, PROOF, ANNA.identity, CHAIN, lambda *_signed: True)
