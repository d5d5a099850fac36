"""Cryptographic primitives: Ed25519 signatures, Merkle trees, Shamir sharing."""
