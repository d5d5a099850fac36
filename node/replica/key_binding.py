"""The signatures that tie a computer's consensus and dealing keys to its identity (PROTOCOL 13.4).

The identity key signs a *binding* of the two keys, like the subkey binding signature of OpenPGP. It
stays in the replicated state, so that no validator can put other keys under that identity. The
consensus key signs a *key proof* in return, so that nobody can register a copy of it.
"""

from typing import Annotated

import msgspec

from consensus.crypto.signing import (
    SIGNATURE_BYTES,
    Domain,
    PublicKey,
    Signer,
    Verify,
    is_acceptable_key,
    key_id,
    signed_bytes,
)
from consensus.encoding import DIGEST_BYTES, Bytes32, Record

Binding = Annotated[bytes, msgspec.Meta(max_length=SIGNATURE_BYTES)]
"""The result of `bind_keys`. It is empty for a guest, whose two keys are never used."""

_ANY_CHAIN = bytes(DIGEST_BYTES)
"""A binding names no table, because a member's first keys go with it to later tables."""


class BoundKeys(Record, frozen=True):
    """The public keys with which a member votes and receives shares, and their binding."""

    consensus_key: Bytes32
    dealing_key: Bytes32
    binding: Binding = b""

    def belong_to(self, identity: bytes, verify: Verify) -> bool:
        """Return True if the identity key `identity` has signed the binding."""
        message = _binding_bytes(identity, self.consensus_key, self.dealing_key)
        is_complete = len(self.binding) == SIGNATURE_BYTES
        return is_complete and verify(PublicKey(identity), message, self.binding)


def bind_keys(identity: Signer, consensus_key: bytes, dealing_key: bytes) -> bytes:
    """Return the 64-byte signature with which `identity` declares two public keys its own."""
    return identity.sign(_binding_bytes(identity.public_key, consensus_key, dealing_key))


def _binding_bytes(identity: bytes, consensus_key: bytes, dealing_key: bytes) -> bytes:
    payload = consensus_key + dealing_key
    return signed_bytes(key_id(identity), Domain.KEY_BINDING, _ANY_CHAIN, payload)


def prove_key(consensus_key: Signer, identity: bytes, chain_id: bytes) -> bytes:
    """Return the proof that `consensus_key` belongs to `identity` at a table or in a lobby."""
    return consensus_key.sign(key_proof_bytes(consensus_key.public_key, identity, chain_id))


def key_proof_bytes(consensus_key: bytes, identity: bytes, chain_id: bytes) -> bytes:
    """Return what a consensus key signs to show that it belongs to `identity`."""
    return signed_bytes(key_id(consensus_key), Domain.KEY_PROOF, chain_id, identity)


def are_keys_proven(
    keys: BoundKeys, proof: bytes, identity: bytes, chain_id: bytes, verify: Verify
) -> bool:
    """Return True if `identity` may register `keys`. `proof` is a result of `prove_key`."""
    return is_key_proven(keys, proof, identity, chain_id, verify) and keys.belong_to(
        identity, verify
    )


def is_key_proven(
    keys: BoundKeys, proof: bytes, identity: bytes, chain_id: bytes, verify: Verify
) -> bool:
    """Like `are_keys_proven`, but without the binding."""
    key = PublicKey(keys.consensus_key)
    return (
        len(proof) == SIGNATURE_BYTES
        and is_acceptable_key(key)
        and verify(key, key_proof_bytes(key, identity, chain_id), proof)
    )
