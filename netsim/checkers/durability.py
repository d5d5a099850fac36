"""Check that a node's real journal keeps what its replica relies on (PROTOCOL 9.2)."""

from collections.abc import Sequence

from consensus.encoding import decode_as
from consensus.protocol.effects import LogRecord, Recovered
from consensus.protocol.messages import Header
from netsim.checkers.invariants import InvariantViolationError


def check_recovered(host: int, written: Recovered, recovered: Recovered, final_seq: int) -> None:
    """Raise `InvariantViolationError` if a restarted node lacks a record that it still needs.

    Args:
        host: The node.
        written: What the core tier's disk would return after the same writes.
        recovered: What the node's journal has returned.
        final_seq: The sequence number of its player's newest final action.
    """
    final_view, height = (0, 0), 0
    if written.finals:
        final = next(each for each in written.blocks if each.hash == written.finals[-1].hash)
        header = decode_as(final.header, Header)
        final_view, height = (header.epoch, header.view), header.height
    needed: dict[str, Sequence[LogRecord]] = {
        "votes": [vote for vote in written.votes if (vote.epoch, vote.view) > final_view],
        "blocks": [block for block in written.blocks if block.height >= height],
        "actions": [action for action in written.actions if action.seq > final_seq],
        "floors": written.floors[-1:],
        "shares": written.shares,
        "deal_certificates": written.deal_certificates,
        "epoch_keys": written.epoch_keys,
        "evidence": written.evidence,
    }
    for kind, records in needed.items():
        if lost := sum(record not in getattr(recovered, kind) for record in records):
            raise InvariantViolationError(
                f"durable: host {host} restarted without {lost} of its stored {kind}"
            )
