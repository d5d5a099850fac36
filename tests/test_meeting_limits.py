"""Limits that meet each other, side by side: what one lets in has to fit into the other.

Each row says which two meet, in the unit of both, and what goes wrong where the first is greater.
"""

import pytest

from consensus.beacon.block_items import DealCertificate, Opening, Settle
from consensus.beacon.participant import ITEMS_BYTES_MAX
from consensus.crypto.shamir import ELEMENT_BYTES
from consensus.encoding import DIGEST_BYTES, encode
from consensus.light_client import HEADER_BYTES_MAX
from consensus.protocol.messages import (
    ACTION_BYTES_MAX,
    BODY_BYTES_MAX,
    CERTIFICATE_BYTES_MAX,
    CERTIFIED_EVERY,
    HEADERS_PER_REQUEST_MAX,
    MESSAGE_BYTES_MAX,
)
from consensus.protocol.timing import DELTA_MS_MAX, TIMER_MS_MAX
from consensus.protocol.validators import VALIDATORS_MAX, bitmap, faults_tolerated, quorum
from consensus.simplex.block_sync import BLOCKS_BYTES_MAX
from consensus.simplex.engine import ADVANCE_DELTAS, CLOCK_LEAD_MS_MAX
from consensus.vss.dealing import BATCH, OUTER_PATH
from node.game.params import GameParams
from node.game.players import PATIENCE_MS, WORD_MS
from node.network.mesh import OUTBOX_BYTES_MAX
from node.network.peer import INBOX_BYTES_MAX
from node.replica.action_relay import RESEND_BYTES_MAX
from node.replica.execution import _JUSTIFICATION_BYTES, MEMBER_OPERATIONS_MAX
from node.replica.membership import EPOCH_MS_MIN, TURN_APART_MS, VOTERS_MAX
from node.replica.mempool import OPERATIONS_PER_ACTION_MAX, OPERATIONS_PER_BLOCK_MAX
from node.replica.state_sync import CHUNK_BYTES, STEPS_BYTES
from transport import link

TERMS = GameParams()
LEAD_MS = 5 * CLOCK_LEAD_MS_MAX
"""A leader may hurry agreed time by a fifth of a timer at most; `betting_min_ms` is by own clocks."""
BODY_MAX = MESSAGE_BYTES_MAX - (8 << 10)
CERTIFIED_MAX = HEADERS_PER_REQUEST_MAX // CERTIFIED_EVERY * CERTIFICATE_BYTES_MAX


def settle_bytes(n: int) -> int:
    """Return the size of the greatest settle: f of the dealers have shared no secret."""
    t, depth = quorum(n), (n - 1).bit_length()
    shares, path = bytes(t * ELEMENT_BYTES), bytes(OUTER_PATH * DIGEST_BYTES)
    proof = (bytes(DIGEST_BYTES), *[bytes(depth * DIGEST_BYTES)] * t)
    good = Opening(bitmap(range(t), n), shares, path)
    false = Opening(bitmap(range(t), n), shares, path, proof)
    dealers = n if n <= 31 else t
    f = faults_tolerated(n)
    return len(encode(Settle(2, 2**62, (*[false] * f, *[good] * (dealers - f)))))


def certificate_bytes(n: int) -> int:
    """Return the size of the greatest deal certificate, with shares that are published."""
    q, grid = quorum(n), bytes(n * BATCH * DIGEST_BYTES)
    ackers = bitmap(range(q), n)
    return len(encode(DealCertificate(1, bytes(256), ackers, (bytes(64),) * q, ackers, grid)))


PAIRS = {
    "an action beside the dice in a block": (
        ACTION_BYTES_MAX,
        BODY_BYTES_MAX - _JUSTIFICATION_BYTES - ITEMS_BYTES_MAX,
    ),
    "an action's operations in a block": (OPERATIONS_PER_ACTION_MAX, OPERATIONS_PER_BLOCK_MAX),
    "an action's operations in its player's share": (
        OPERATIONS_PER_ACTION_MAX,
        TERMS.operations_per_block,
    ),
    "a settle in a block": (max(map(settle_bytes, range(1, VOTERS_MAX + 1))), ITEMS_BYTES_MAX),
    "a deal certificate in a block": (certificate_bytes(VALIDATORS_MAX), ITEMS_BYTES_MAX),
    "the voters of a table in an epoch": (VOTERS_MAX, VALIDATORS_MAX),
    "a block in a proposal": (BODY_MAX + HEADER_BYTES_MAX + 256 + 16, MESSAGE_BYTES_MAX),
    "items and skipped views in a block": (BODY_BYTES_MAX + _JUSTIFICATION_BYTES, BODY_MAX),
    "the greatest block in an answer": (BODY_MAX + HEADER_BYTES_MAX + 64, MESSAGE_BYTES_MAX),
    "certified blocks in an answer": (BLOCKS_BYTES_MAX + CERTIFIED_MAX + 4_096, MESSAGE_BYTES_MAX),
    "a state's parts in an answer": (CHUNK_BYTES + 2 * (264 << 10), MESSAGE_BYTES_MAX),
    "steps over epochs in an answer": (2 * STEPS_BYTES, MESSAGE_BYTES_MAX),
    "a message on a link": (MESSAGE_BYTES_MAX, link.MESSAGE_BYTES_MAX),
    "a message in an inbox": (MESSAGE_BYTES_MAX, INBOX_BYTES_MAX),
    "what is said again in an outbox": (RESEND_BYTES_MAX + 2 * MESSAGE_BYTES_MAX, OUTBOX_BYTES_MAX),
    "two pings in a silence": (2 * link.PING_SECONDS, link.SILENCE_SECONDS),
    "a slow network in a timer": (ADVANCE_DELTAS * DELTA_MS_MAX, TIMER_MS_MAX),
    "a fast clock in a thrower's time": (LEAD_MS, TERMS.thrower_ms),
    "a fast clock in the longest betting": (LEAD_MS, TERMS.betting_max_ms),
    "a fast clock in an absence": (LEAD_MS, TERMS.absent_ms),
    "a fast clock in an epoch": (LEAD_MS, EPOCH_MS_MIN),
    "a fast clock between missed turns": (LEAD_MS, TURN_APART_MS),
    "what a node says by itself in its player's patience": (
        2 * MEMBER_OPERATIONS_MAX * WORD_MS,
        PATIENCE_MS,
    ),
}


@pytest.mark.parametrize("pair", PAIRS)
def test_what_one_limit_lets_in_fits_into_the_other(pair: str) -> None:
    inner, outer = PAIRS[pair]
    assert inner <= outer
