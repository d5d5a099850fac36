"""The chain id and state root of the tests' replicated counter, which forged blocks also use."""

from consensus.encoding import Digest, digest, encode

CHAIN_ID = digest("simulated", b"counter")


def root_of(state: dict[bytes, None]) -> Digest:
    """Return the state root of a set of increments."""
    return digest("counter", encode(sorted(state)))
