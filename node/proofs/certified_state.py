"""Reads the snapshot in a checkpoint or a result, and checks its state (PROTOCOL 10.1)."""

from collections.abc import Sequence

from consensus.light_client import TrustedEpoch
from consensus.protocol.messages import Header
from node.proofs.replay import RefutedError
from node.replica.state import (
    ChainContext,
    ChainState,
    decode_snapshot,
    encode_snapshot,
    start_state,
)
from node.replica.state_check import check_certified, check_start
from node.storage.table_file import Table


class FalseStateError(RefutedError):
    """A table's validators or founders have signed a state that valid blocks cannot produce."""


def certified_state(
    snapshot: bytes,
    context: ChainContext,
    header: Header,
    epoch: TrustedEpoch,
    next_keys: Sequence[bytes] | None = None,
) -> ChainState:
    """Return the state in `snapshot`. The last three arguments are those of `check_certified`.

    Raises:
        DecodeError: The snapshot is malformed.
        RefutedError: It is not the state after the block.
        FalseStateError: It is that state, but fails a check.
    """
    state = decode_snapshot(snapshot, context)
    # Encoding the state again finds bytes that the root does not cover.
    if state.root != header.state_root or encode_snapshot(state) != snapshot:
        raise RefutedError(f"the snapshot is not the state after block {header.height}")
    if problem := check_certified(state, header, epoch, next_keys):
        raise FalseStateError(f"the state of block {header.height} is false: {problem}")
    return state


def signed_start(snapshot: bytes, context: ChainContext, table: Table) -> ChainState:
    """Return the state before a table's first block. `snapshot` is empty for a new game.

    Raises:
        DecodeError: The snapshot is malformed, or not the one that the founders have signed.
        FalseStateError: It is that one, but fails a check.
    """
    state = start_state(context, table.descriptor, snapshot)
    if problem := check_start(state, table.descriptor):
        raise FalseStateError(f"the start of the table is false: {problem}")
    return state
