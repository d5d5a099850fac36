"""What a replica may hold of what others send it, looked at from outside while it runs.

The caps are those of the protocol, for each view, peer, dealer, holder and roll, and written down
here once more: whatever somebody sends, and for how many views or heights, nothing grows with it.
"""

# ruff: noqa: SLF001
# A bound is on what is inside.

from collections import Counter
from collections.abc import Iterable
from typing import TypeAlias

from consensus.beacon.participant import Beacon
from consensus.simplex.engine import Engine
from node.replica.replica import Replica

ACTIONS_MAX = 16
"""Of one player, waiting in the mempool (PROTOCOL 11.8)."""
OPEN_BLOCKS_MAX = 64
"""Above the final block."""
KINDS_OF_VOTE, KINDS_AT_DICE = 3, 3
"""Kinds of offences that an engine, or the dice, prove: one proof for each and validator (9.3)."""
VIEWS_BELOW = 16
"""Views below the final one of which votes are kept (PROTOCOL 7 R0)."""
STATEMENTS_MAX = 2
"""Of one kind by one signer in one view (PROTOCOL 7 R0)."""
BATCHES_AHEAD = 2
"""A dealer's batches that may come next (PROTOCOL 11.2)."""
EARLY_ROLLS, PENDING_ROLLS = 8, 64
"""Rolls whose close is not final yet, and that wait for shares (PROTOCOL 11.3, 11.4)."""
QUESTIONS_MAX = 256
"""Of a node's own that are not answered yet."""
HASHES_MAX, OPEN_HASHES_MAX, BODIES_MAX = 100_000, 48, 16
"""Of one fetch: blocks known by hash, those of a target that is not final, bodies (PROTOCOL 10)."""
STATES_SERVED = 2
"""Newest states from which others may fetch (PROTOCOL 10)."""
VERDICTS_MAX = 512
"""On certificates and secrets, each sort."""

Measured: TypeAlias = list[tuple[str, int, int]]
"""What there is, how much of it, and how much there may be."""


def exceeded_bounds(replica: Replica, parties: int) -> str:
    """Return what has grown beyond its bound among so many hosts, empty if nothing has."""
    for what, many, most in _counts(replica, parties):
        if many > most:
            return f"{many} {what}; {most} at most"
    return ""


def _counts(replica: Replica, parties: int) -> Measured:
    mempool, epoch, engine = replica._mempool, replica._epoch, replica.engine
    voters, members = replica.validators.n, len(replica.final.membership.members)
    open_views = engine.view - engine.final.view
    waiting = [len(actions) for actions in mempool._waiting]
    return [
        ("actions of one player wait", max(waiting, default=0), ACTIONS_MAX),
        ("actions are remembered", len(mempool._known), sum(waiting)),
        ("proofs are kept against members", len(epoch.evidence.held()), members),
        ("peers were helped", len(replica._helped_ms), parties),
        ("peers have used their allowance", len(replica.workload._paid_us), parties),
        ("frames of a peer wait", max(map(len, replica.workload.waiting.values()), default=0), 256),
        ("peers are linked", len(replica._transfer.peers), parties),
        ("states are served", len(replica._transfer.server._served), STATES_SERVED),
        ("states are kept", len(epoch.execution._states), 2 * open_views + 2),
        *_agreement(engine, voters, open_views),
        *(_dice(epoch.beacon, voters) if epoch.beacon is not None else ()),
    ]


def _agreement(engine: Engine, voters: int, open_views: int) -> Measured:
    rounds, fetcher, final_view = engine._rounds, engine._outside.fetcher, engine.final.view
    views = rounds._rounds
    highest, lowest = max(views, default=0), min(views, default=final_view)
    said = [known.tally.statements.values() for known in views.values()]
    masks = [one.voters for statements in said for one in statements]
    most = 0
    for statements in said:
        if len(statements) > STATEMENTS_MAX:  # fewer never hold too many votes
            votes = Counter(one.kind for one in statements for _ in range(one.voters.bit_count()))
            most = max(most, *votes.values())
    found = [
        ("blocks are open", len(engine._chain._open), OPEN_BLOCKS_MAX),
        ("proofs against voters", len(engine.evidence), KINDS_OF_VOTE * voters),
        ("is the highest view kept", highest, max(engine.view, rounds.top_view) + 1),
        ("views below the final one is the oldest kept", final_view - lowest, VIEWS_BELOW - 1),
        ("statements that nobody made", masks.count(0), 0),
        ("votes of a kind in one view", most, voters * STATEMENTS_MAX),
        ("statements are remembered", len(rounds._statements), len(masks)),
        ("questions are open", len(engine.timing._questions), QUESTIONS_MAX),
        ("blocks are not sought again", len(fetcher._barren), open_views),
    ]
    if (fetch := fetcher._fetch) is not None:
        most = HASHES_MAX if fetch.final else OPEN_HASHES_MAX
        found += [
            ("hashes of a fetch", len(fetch._hashes), most),
            ("bodies of a fetch", len(fetch._blocks), BODIES_MAX),
        ]
    return found


def _dice(beacon: Beacon, voters: int) -> Measured:
    state, context = beacon._state, beacon._context
    if state is None:
        return []
    found = [
        ("proofs against holders", len(beacon.evidence), KINDS_AT_DICE * voters),
        ("rolls run", len(beacon._running), PENDING_ROLLS),
        ("verdicts on certificates", len(context._certificates), VERDICTS_MAX),
        ("verdicts on secrets", len(context._secrets), VERDICTS_MAX),
    ]
    for batches in (beacon._deals, {**beacon._held, **beacon._stored}):
        for dealer, many in _ahead(batches):
            ahead, dealings = state.next_batch(dealer), state.dealings(dealer)
            unused = ahead - dealings[0].batch if dealings else 0
            found.append(("dealings of one dealer", many, unused + BATCHES_AHEAD))
    for _, many in _ahead(beacon._certificates):
        found.append(("certificates of one dealer", many, BATCHES_AHEAD))
    if beacon._early:
        early = Counter(holder for _, holder in beacon._early)
        found.append(("early reveals of one holder", max(early.values()), EARLY_ROLLS))
    for running in beacon._running.values():
        roll = running.roll
        found += [
            ("holders answered", len(running.answered), 2 * voters),
            ("reveals of one roll", len(roll.heard), voters),
            ("reveals with paths of one roll", len(roll.heard_paths), voters),
            ("reveals of one roll are not judged", len(roll._unjudged), 2 * voters),
        ]
        for secret in roll._secrets:
            shares = len(secret.claimed) + len(secret.proven)
            found.append(("shares of one secret", shares, voters))
    return found


def _ahead(batches: Iterable[tuple[int, int]]) -> list[tuple[int, int]]:
    """Return who dealt more of these batches than may always come next, and how many."""
    dealers = [dealer for dealer, _ in batches]
    if len(dealers) <= BATCHES_AHEAD:
        return []
    counts = [(dealer, dealers.count(dealer)) for dealer in dict.fromkeys(dealers)]
    return [(dealer, many) for dealer, many in counts if many > BATCHES_AHEAD]
