"""Checkpoints of a table, and the tables that continue from them."""

from collections.abc import Callable, Sequence

from msgspec.structs import replace

from consensus.crypto.signing import parse_envelope, verify
from consensus.encoding import decode, encode
from consensus.protocol.messages import FrameType, VoteKind
from node.game.params import encode_params
from node.proofs.checkpoint import Checkpoint, CheckpointProof, own_checkpoint, verify_checkpoint
from node.replica.genesis import Descriptor, build_descriptor
from node.replica.state import encode_snapshot
from node.storage.keystore import Keys
from node.storage.table_file import Table, sign_accept
from tests.node.results.stalled_tables import PARAMS, ResultTable


def checkpoint_of(table: ResultTable, host: int) -> Checkpoint:
    own = own_checkpoint(table.signed_table, table.replicas[host])
    assert own is not None
    received = verify_checkpoint(encode(own.proof), verify)
    assert (received.id, received.state.root) == (own.id, own.state.root)
    return received


def draft_of(table: ResultTable, hosts: Sequence[int], **rules: object) -> Descriptor:
    members = [table.signed_table.descriptor.members[host] for host in hosts]
    stacks = {member.identity: 0 for member in members}
    params = encode_params(replace(PARAMS, **rules))
    return build_descriptor("simulated", bytes(16), members, params, stacks=stacks)


def hide_finality(table: ResultTable, when: Callable[[], object]) -> None:
    """Close the lid of host 2 just before it sends a finalize vote for which `when` holds."""
    is_closed = False

    def is_lost(sender: int, _receiver: int, data: bytes) -> bool:
        nonlocal is_closed
        if sender == 2 and data[0] == FrameType.VOTE and when():
            match decode(parse_envelope(data[1:]).payload):
                case [kind, *_]:
                    is_closed |= kind == VoteKind.FINALIZE
                case _:
                    pass
        return sender == 2 and is_closed

    table.network.should_drop = is_lost


def continuation(earlier: Table, draft: Table, keys: Keys, group: bytes) -> Table:
    """Return `draft` as a table of `group` that carries the start of `earlier`."""
    proof = encode(CheckpointProof(earlier.descriptor, earlier.accepts, (), b"", b"", b""))
    descriptor, start = verify_checkpoint(proof, verify).successor(draft.descriptor)
    descriptor = replace(descriptor, group=group, stacks=(0,))
    accepts = (sign_accept(keys, descriptor),)
    return Table(descriptor, accepts, draft.addresses, encode_snapshot(start), proof)
