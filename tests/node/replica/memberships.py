"""Build memberships and signed requests to join them."""

from consensus.crypto.signing import Domain, SigningKey, sign_envelope
from consensus.encoding import digest, encode
from node.replica.genesis import Join, MemberKeys
from node.replica.membership import Member, Membership, prove_key

CHAIN = digest("test", b"execution")


def signed_join(
    seed: bytes, guest: int = 1, chain_id: bytes = CHAIN, name: str = "bob"
) -> tuple[SigningKey, bytes]:
    key, consensus_key = SigningKey(digest("guest", seed)), SigningKey(digest("unused", seed))
    member = MemberKeys(key.public_key, consensus_key.public_key, digest("box", seed), name)
    proof = b"" if guest else prove_key(consensus_key, key.public_key, chain_id)
    return key, sign_envelope(key, Domain.JOIN, chain_id, encode(Join(member, guest, proof)))


def key_of(name: str) -> bytes:
    return SigningKey(digest("key", name.encode())).public_key


def make_member(name: str, *, wants_vote: int = 1) -> Member:
    consensus_key, dealing_key = key_of(f"{name} vote"), digest("box", name.encode())
    return Member(
        key_of(name),
        name,
        consensus_key,
        dealing_key,
        consensus_key,
        dealing_key,
        wants_vote=wants_vote,
    )


def make_membership(n: int, *, followers: int = 0) -> Membership:
    members = [make_member(f"p{i}", wants_vote=int(i < n)) for i in range(n + followers)]
    return Membership.genesis(members, range(n))
