"""Check that limits defined in different modules are consistent with each other.

Each entry of `PAIRS` holds an inner and an outer limit in the same unit. Anything that the inner
limit allows must also fit within the outer limit.
"""

import pytest

from consensus.beacon.block_items import DealCertificate, Opening, Settle
from consensus.beacon.participant import ITEMS_BYTES_MAX
from consensus.beacon.state import PENDING_ROLLS_MAX
from consensus.crypto.shamir import ELEMENT_BYTES
from consensus.crypto.signing import KID_BYTES, SIGNATURE_BYTES, KeyId, build_envelope
from consensus.encoding import DIGEST_BYTES, ITEMS_MAX, encode
from consensus.light_client import HEADER_BYTES_MAX, PATH_MAX
from consensus.protocol.messages import (
    ACTION_BYTES_MAX,
    BODY_BYTES_MAX,
    CERTIFICATE_BYTES_MAX,
    CERTIFIED_EVERY,
    HEADERS_PER_REQUEST_MAX,
    MESSAGE_BYTES_MAX,
    SKIPS_MAX,
    TREES_MAX,
)
from consensus.protocol.timing import DELTA_MS_MAX, TIMER_MS_MAX
from consensus.protocol.validators import VALIDATORS_MAX, bitmap, faults_tolerated, quorum
from consensus.simplex.block_sync import BLOCKS_BYTES_MAX
from consensus.simplex.coordinator import CLOCK_LEAD_MS_MAX, NOTARIZATION_TIMEOUT_DELTAS
from consensus.simplex.double_sign_guard import ABSTAIN_VIEWS
from consensus.vss.dealing import BATCH, OUTER_PATH_LENGTH
from node.game.params import GUESTS_MAX, PLAYERS_MAX, SESSIONS_MAX, GameParams
from node.game.players import BURST_ALLOWANCE_MS, action_cost_ms
from node.game.state import INDEX_MAX
from node.group.presence import PRESENCE_BYTES_MAX
from node.group.roster import Entry
from node.network.address_book import AddressEntry
from node.network.mesh import OUTBOX_BYTES_MAX
from node.network.peer import INBOX_BYTES_MAX
from node.replica.absence import SILENT_BLOCKS_MAX
from node.replica.block_space import COMPUTERS_PART_BYTES
from node.replica.evidence_pool import EVIDENCE_BYTES_MAX
from node.replica.execution import _JUSTIFICATION_BYTES, MEMBER_OPERATIONS_MAX, SYSTEM_ITEMS_MAX
from node.replica.genesis import ADDRESS_CHARS_MAX, Join, MemberKeys
from node.replica.guest_budget import (
    GUEST_ACTION_BYTES_MAX,
    GUEST_ACTIONS_AHEAD_MAX,
    GUEST_BURST_BYTES,
    GUEST_BYTES_PER_SECOND,
    GUESTS_PART_BYTES,
    HALL_BACKLOG_MS,
    PARTY_GUESTS_MAX,
    guest_charge_ms,
)
from node.replica.membership import (
    EPOCH_MS_MIN,
    GUEST_SLOTS_MAX,
    JOIN_BYTES_MAX,
    NAME_BYTES_MAX,
    TABLE_VALIDATORS_MAX,
)
from node.replica.mempool import (
    OPERATION_BYTES,
    OPERATIONS_PER_ACTION_MAX,
)
from node.replica.names import NAME_CHARS_MAX
from node.replica.replica import SNAPSHOT_BLOCKS
from node.replica.state_sync import CHUNK_BYTES, EPOCH_CHANGES_BYTES_MAX, SEATS
from node.results.summary import PlayerResult
from node.storage.table_file import TABLE_BYTES_MAX
from transport import link
from transport.base import HOST_CHARS_MAX

PARAMS = GameParams()
TABLE_TIMER_MS_MIN = 5 * CLOCK_LEAD_MS_MAX
"""Minimum length of a table timer, so that a leader with a fast clock can shorten it by at most a
fifth. `betting_min_ms` is exempt, because each node measures it with its local clock.
"""
BODY_MAX = MESSAGE_BYTES_MAX - (8 << 10)
CERTIFIED_MAX = HEADERS_PER_REQUEST_MAX // CERTIFIED_EVERY * CERTIFICATE_BYTES_MAX


def settle_bytes(n: int) -> int:
    """Return the size of the largest `Settle` for `n` validators, f of them with bad dealings."""
    t, depth = quorum(n), (n - 1).bit_length()
    shares, path = bytes(t * ELEMENT_BYTES), bytes(OUTER_PATH_LENGTH * DIGEST_BYTES)
    proof = (bytes(DIGEST_BYTES), *[bytes(depth * DIGEST_BYTES)] * t)
    valid = Opening(bitmap(range(t), n), shares, path)
    invalid = Opening(bitmap(range(t), n), shares, path, proof)
    dealers = n if n <= 31 else t
    f = faults_tolerated(n)
    return len(encode(Settle(2, 2**62, (*[invalid] * f, *[valid] * (dealers - f)))))


def certificate_bytes(n: int) -> int:
    """Return the size of the largest deal certificate for `n` validators, with published shares."""
    q, grid = quorum(n), bytes(n * BATCH * DIGEST_BYTES)
    ackers = bitmap(range(q), n)
    return len(encode(DealCertificate(1, bytes(256), ackers, (bytes(64),) * q, ackers, grid)))


def join_bytes() -> int:
    """Return the size of the largest signed join request."""
    key = bytes(32)
    member = MemberKeys(
        identity=key, consensus_key=key, dealing_key=key, nickname="a" * NAME_BYTES_MAX
    )
    payload = encode(Join(member, proof=bytes(SIGNATURE_BYTES)))
    return len(build_envelope(KeyId(bytes(KID_BYTES)), payload, bytes(SIGNATURE_BYTES)))


PAIRS = {
    "both parts fit in a block": (
        COMPUTERS_PART_BYTES + GUESTS_PART_BYTES,
        BODY_BYTES_MAX - _JUSTIFICATION_BYTES,
    ),
    "largest action fits beside the computers' reserved shares": (
        max(ACTION_BYTES_MAX, OPERATIONS_PER_ACTION_MAX * OPERATION_BYTES),
        COMPUTERS_PART_BYTES // 2,
    ),
    "party cannot fill a block": (
        (PARTY_GUESTS_MAX * GUEST_ACTIONS_AHEAD_MAX + 1) * GUEST_ACTION_BYTES_MAX,
        GUESTS_PART_BYTES,
    ),
    "guest's largest action is paid for before a hall's backlog ends": (
        guest_charge_ms(GUEST_ACTION_BYTES_MAX, GUESTS_MAX),
        HALL_BACKLOG_MS,
    ),
    "an hour of guests' actions fits in 0.25 GB, even if every guest is replaced": (
        3_600 * GUEST_BYTES_PER_SECOND
        + 2 * GUEST_SLOTS_MAX * (GUEST_BURST_BYTES + GUEST_ACTION_BYTES_MAX),
        250_000_000,
    ),
    "hall's lobby fits in a presence, with 64 KiB for its computers and rules": (
        GUESTS_MAX * len(encode(Entry(bytes(32), "a" * NAME_BYTES_MAX, 1))) + (64 << 10),
        PRESENCE_BYTES_MAX,
    ),
    "table and its members fit in the answer to a newcomer": (
        PLAYERS_MAX * len(encode(AddressEntry(bytes(32), "a" * NAME_BYTES_MAX, ())))
        + TABLE_BYTES_MAX,
        link.MESSAGE_BYTES_MAX,
    ),
    "results of all members fit in one value": (
        PLAYERS_MAX * (1 + len(PlayerResult.__struct_fields__)) + 3 * TABLE_VALIDATORS_MAX,
        ITEMS_MAX,
    ),
    "every operation of a block has an index": (
        (COMPUTERS_PART_BYTES + GUESTS_PART_BYTES) // OPERATION_BYTES,
        INDEX_MAX,
    ),
    "action's operations fit in the per-player quota": (
        OPERATIONS_PER_ACTION_MAX,
        PARAMS.operations_per_block,
    ),
    "settle fits in a block": (
        max(map(settle_bytes, range(1, TABLE_VALIDATORS_MAX + 1))),
        ITEMS_BYTES_MAX,
    ),
    "deal certificate fits in a block": (certificate_bytes(VALIDATORS_MAX), ITEMS_BYTES_MAX),
    # A leader offers one certificate per dealer, one settle per pending roll, and evidence against
    # the validators of two epochs.
    "every item that a leader can offer fits in a block": (
        3 * TABLE_VALIDATORS_MAX + PENDING_ROLLS_MAX,
        SYSTEM_ITEMS_MAX,
    ),
    "evidence and beacon items fit in a block": (
        EVIDENCE_BYTES_MAX + ITEMS_BYTES_MAX,
        BODY_BYTES_MAX - _JUSTIFICATION_BYTES,
    ),
    "table's validators fit in an epoch": (TABLE_VALIDATORS_MAX, VALIDATORS_MAX),
    "block fits in a proposal": (BODY_MAX + HEADER_BYTES_MAX + 256 + 16, MESSAGE_BYTES_MAX),
    "items and nullifications fit in a block": (
        BODY_BYTES_MAX + (SKIPS_MAX + 1) * CERTIFICATE_BYTES_MAX,
        BODY_MAX,
    ),
    "largest block fits in a response": (BODY_MAX + HEADER_BYTES_MAX + 64, MESSAGE_BYTES_MAX),
    "certified blocks fit in a response": (
        BLOCKS_BYTES_MAX + CERTIFIED_MAX + 4_096,
        MESSAGE_BYTES_MAX,
    ),
    "state chunk fits in a response": (CHUNK_BYTES + 2 * (264 << 10), MESSAGE_BYTES_MAX),
    "epoch changes fit in a response": (2 * EPOCH_CHANGES_BYTES_MAX, MESSAGE_BYTES_MAX),
    "seat trees of all sessions can be requested": (SEATS + SESSIONS_MAX, TREES_MAX),
    # The next snapshot replaces one that still waits for a finalization.
    "headers after a snapshot fit in its finality proof": (SNAPSHOT_BLOCKS, PATH_MAX),
    "host and port fit in an address": (HOST_CHARS_MAX + len("[]:65535"), ADDRESS_CHARS_MAX),
    "name in any script fits in a member record": (4 * NAME_CHARS_MAX, NAME_BYTES_MAX),
    "join request fits in an admission": (join_bytes(), JOIN_BYTES_MAX),
    "message fits on a link": (MESSAGE_BYTES_MAX, link.MESSAGE_BYTES_MAX),
    "message fits in an inbox": (MESSAGE_BYTES_MAX, INBOX_BYTES_MAX),
    "retransmitted actions fit in an outbox": (
        COMPUTERS_PART_BYTES + GUESTS_PART_BYTES + 2 * MESSAGE_BYTES_MAX,
        OUTBOX_BYTES_MAX,
    ),
    "two pings fit in the idle timeout": (2 * link.PING_SECONDS, link.IDLE_TIMEOUT_SECONDS),
    "view timeout at the largest delta fits in a timer": (
        NOTARIZATION_TIMEOUT_DELTAS * DELTA_MS_MAX,
        TIMER_MS_MAX,
    ),
    "betting timer tolerates a fast clock": (TABLE_TIMER_MS_MIN, PARAMS.betting_max_ms),
    "absence timer tolerates a fast clock": (TABLE_TIMER_MS_MIN, PARAMS.absent_ms),
    "minimum epoch length tolerates a fast clock": (TABLE_TIMER_MS_MIN, EPOCH_MS_MIN),
    "restored validator votes again before it counts as silent": (
        ABSTAIN_VIEWS + 2,
        SILENT_BLOCKS_MAX,
    ),
    "node's automatic operations fit in the player's burst allowance": (
        2 * MEMBER_OPERATIONS_MAX * action_cost_ms(1_000, 1, PARAMS),
        BURST_ALLOWANCE_MS,
    ),
}


@pytest.mark.parametrize("pair", PAIRS)
def test_inner_limit_does_not_exceed_the_limit_that_must_contain_it(pair: str) -> None:
    inner, outer = PAIRS[pair]
    assert inner <= outer
