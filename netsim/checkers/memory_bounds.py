"""Check that the data structures of a running replica stay within their size limits.

The limits per view, peer, dealer, holder and roll are restated here from the protocol. They must
hold regardless of what peers send, and of how many views or blocks have passed.
"""

# ruff: noqa: SLF001
# The limits apply to private data structures.

from collections import Counter
from collections.abc import Iterable
from typing import TypeAlias

from consensus.beacon.participant import Beacon
from consensus.simplex.coordinator import ConsensusCoordinator
from node.replica.replica import Replica

ACTIONS_MAX = 16
"""The most actions of one player that a mempool may hold (PROTOCOL 11.8)."""
POSTPONED_FRAMES_MAX = 256
RELAYED_BYTES_MAX = 4 << 20
"""The most frames that a node may hold back for a peer that has used up its work budget."""
OPEN_BLOCKS_MAX = 64
"""The most blocks that a node may hold above its newest finalized block."""
COORDINATOR_OFFENCE_KINDS, BEACON_OFFENCE_KINDS = 3, 3
"""How many kinds of offence the consensus coordinator and the dice beacon can each prove.

Each of the two stores at most one piece of evidence per kind and validator (PROTOCOL 9.3).
"""
VIEWS_BELOW = 16
"""A node discards the votes of views that are this far or further below its final view.

The final view is that of its newest finalized block (PROTOCOL 7 R0).
"""
STATEMENTS_MAX = 2
"""The most different votes of one kind that a node keeps per signer and view (PROTOCOL 7 R0)."""
BATCHES_AHEAD = 2
"""How many upcoming batches of dice secrets a node accepts from one validator (PROTOCOL 11.2)."""
EARLY_ROLLS, PENDING_ROLLS = 8, 64
"""Limits on the rolls for which a node keeps dice shares (PROTOCOL 11.3, 11.4).

`EARLY_ROLLS` applies to each validator's shares that arrive before the block that closes betting is
final. `PENDING_ROLLS` applies to the rolls that are waiting for shares.
"""
STATUS_REQUESTS_MAX = 256
"""The most STATUS requests that a node may remember per peer while it awaits responses."""
HASHES_MAX, BODIES_MAX = 100_000, 2 * 16
"""The most block hashes and block bodies that a node may hold while it fetches missing blocks.

It may hold 16 bodies of the newest missing blocks, and 16 of the oldest.
"""
STATES_SERVED = 2
"""The most snapshots that a node may keep for peers that catch up by state sync (PROTOCOL 10)."""
CACHED_CHECKS_MAX = 512
"""The most entries in each of the dice beacon's two caches of verification results.

One cache is for deal certificates, and the other is for secrets.
"""

Measurements: TypeAlias = list[tuple[str, int, int]]
"""A list of (description, actual size, maximum size)."""


def exceeded_bounds(replica: Replica, host_count: int) -> str:
    """Describe the first size limit that `replica` exceeds, or return "" if there is none."""
    for description, size, limit in _measure_replica(replica, host_count):
        if size > limit:
            return f"{description}: {size}, limit {limit}"
    return ""


def _measure_replica(replica: Replica, host_count: int) -> Measurements:
    mempool, epoch, coordinator = replica._mempool, replica._epoch, replica.coordinator
    validator_count, members = replica.validators.n, len(replica.final.membership.members)
    open_views = coordinator.view - coordinator.final.view
    postponed = map(len, replica.budget.postponed.values())
    relayed = (sum(map(len, queue)) for queue in replica.budget.relayed.values())
    waiting = [len(actions) for actions in mempool._pending.values()]
    return [
        ("pending actions of one player", max(waiting, default=0), ACTIONS_MAX),
        ("actions in the mempool index", len(mempool._by_envelope), sum(waiting)),
        ("entries in the evidence pool", len(epoch.evidence.entries()), members),
        ("peers with a catch-up timestamp", len(replica._next_catch_up_ms), host_count),
        ("work budgets", len(replica.budget._spent_until_us), host_count + 2),
        ("deferred frames of one peer", max(postponed, default=0), POSTPONED_FRAMES_MAX),
        ("bytes of guests' actions from one peer", max(relayed, default=0), RELAYED_BYTES_MAX),
        ("linked peers", len(replica.linked), host_count),
        ("served snapshots", len(replica._transfer.server._served), STATES_SERVED),
        ("retained chain states", len(epoch.execution._states), 2 * open_views + 2),
        *_measure_coordinator(coordinator, validator_count, open_views),
        *(_measure_beacon(epoch.beacon, validator_count) if epoch.beacon is not None else ()),
    ]


def _measure_coordinator(
    coordinator: ConsensusCoordinator, validator_count: int, open_views: int
) -> Measurements:
    view_store, fetcher = coordinator._views, coordinator._dissemination.fetcher
    final_view = coordinator.final.view
    view_states = view_store._states
    highest, lowest = max(view_states, default=0), min(view_states, default=final_view)
    masks, votes = [], Counter[tuple[int, int]]()
    for view, view_state in view_states.items():
        for statement in view_state.tally.statements.values():
            masks.append(statement.signers)
            votes[view, statement.kind] += statement.signers.bit_count()
    largest = max(votes.values(), default=0)
    sizes = [
        ("unfinalized blocks", len(coordinator._chain._open), OPEN_BLOCKS_MAX),
        (
            "evidence entries in the coordinator",
            len(coordinator.evidence),
            COORDINATOR_OFFENCE_KINDS * validator_count,
        ),
        ("highest retained view", highest, max(coordinator.view, view_store.top_view) + 1),
        ("retained views below the final view", final_view - lowest, VIEWS_BELOW - 1),
        ("vote statements without signers", masks.count(0), 0),
        ("votes of one kind in one view", largest, validator_count * STATEMENTS_MAX),
        ("cached vote statements", len(view_store._statements), len(masks)),
        (
            "status requests",
            max(map(len, coordinator.timing._requests.values())),
            STATUS_REQUESTS_MAX,
        ),
        ("abandoned fetch targets", len(fetcher._dead_ends), open_views),
    ]
    if (fetch := fetcher._fetch) is not None:
        sizes += [
            ("hashes in one block fetch", len(fetch._hashes), HASHES_MAX),
            ("bodies in one block fetch", len(fetch._blocks), BODIES_MAX),
        ]
    return sizes


def _measure_beacon(beacon: Beacon, validator_count: int) -> Measurements:
    state, context = beacon._state, beacon._context
    if state is None:
        return []
    sizes = [
        (
            "evidence entries in the beacon",
            len(beacon.evidence),
            BEACON_OFFENCE_KINDS * validator_count,
        ),
        ("rolls in progress", len(beacon._rolls), PENDING_ROLLS),
        ("cached deal certificate checks", len(context._certificates), CACHED_CHECKS_MAX),
        ("cached secret checks", len(context._secrets), CACHED_CHECKS_MAX),
    ]
    for batches in (beacon._deals, {**beacon._held, **beacon._stored}):
        for dealer, count in _dealers_over_limit(batches):
            next_batch, dealings = state.next_batch(dealer), state.dealings(dealer)
            unused = next_batch - dealings[0].batch if dealings else 0
            sizes.append(("dealings of one dealer", count, unused + BATCHES_AHEAD))
    for _, count in _dealers_over_limit(beacon._certificates):
        sizes.append(("deal certificates of one dealer", count, BATCHES_AHEAD))
    if beacon._early_reveals:
        early = Counter(holder for _, holder in beacon._early_reveals)
        sizes.append(("early reveals of one holder", max(early.values()), EARLY_ROLLS))
    for running in beacon._rolls.values():
        roll = running.roll
        sizes += [
            (
                "holders with a response timestamp",
                len(running.last_response_ms),
                2 * validator_count,
            ),
            ("reveals of one roll", len(roll.revealed), validator_count),
            ("reveals with paths of one roll", len(roll.revealed_with_paths), validator_count),
            ("unverified reveals of one roll", len(roll._unchecked_reveals), 2 * validator_count),
        ]
        for secret in roll._secrets:
            shares = len(secret.unproven) + len(secret.proven)
            sizes.append(("shares of one secret", shares, validator_count))
    return sizes


def _dealers_over_limit(batches: Iterable[tuple[int, int]]) -> list[tuple[int, int]]:
    """Return (dealer, count) for each validator with more than `BATCHES_AHEAD` of `batches`.

    `batches` identifies batches of dice secrets by (dealer, batch number).
    """
    counts = Counter(dealer for dealer, _ in batches)
    return [(dealer, count) for dealer, count in counts.items() if count > BATCHES_AHEAD]
