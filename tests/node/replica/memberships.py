"""Build memberships and signed requests to join them."""

from msgspec.structs import replace

from consensus.crypto.signing import Domain, SigningKey, sign_envelope
from consensus.encoding import digest, encode
from node.replica.genesis import Join, MemberKeys
from node.replica.key_binding import bind_keys, prove_key
from node.replica.membership import Member, Membership, new_member

CHAIN = digest("test", b"execution")


def signed_join(
    seed: bytes, guest: int = 1, chain_id: bytes = CHAIN, name: str = "bob"
) -> tuple[SigningKey, bytes]:
    key, consensus_key = SigningKey(digest("guest", seed)), SigningKey(digest("unused", seed))
    public = consensus_key.public_key, digest("box", seed)
    member, proof = MemberKeys(key.public_key, *public, name), b""
    if not guest:
        member = replace(member, binding=bind_keys(key, *public))
        proof = prove_key(consensus_key, key.public_key, chain_id)
    return key, sign_envelope(key, Domain.JOIN, chain_id, encode(Join(member, guest, proof)))


def signer_of(name: str) -> SigningKey:
    return SigningKey(digest("key", name.encode()))


def key_of(name: str) -> bytes:
    return signer_of(name).public_key


def make_member(name: str, *, wants_vote: int = 1) -> Member:
    public = key_of(f"{name} vote"), digest("box", name.encode())
    keys = MemberKeys(key_of(name), *public, name, bind_keys(signer_of(name), *public))
    return new_member(keys, votes=bool(wants_vote))


def make_membership(n: int, *, followers: int = 0) -> Membership:
    members = [make_member(f"p{i}", wants_vote=int(i < n)) for i in range(n + followers)]
    return Membership.genesis(members, range(n))
