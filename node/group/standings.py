"""Merge the results of a group's games, and add up the ones that count (PROTOCOL 16.3).

A node can hold several summaries of one table, but at most one of them counts. Every function here
depends only on the set of results, not on the order in which they arrived.
"""

import enum
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from msgspec.structs import replace

from consensus.encoding import Bytes32, Record
from node.group.summary import Result, Status, Summary

KNOWN_FOUNDERS_MIN = 2
"""A verified result of a table that this node did not attend counts without confirmation if this
many of its founding validators are known. One computer alone can fix its dice.
"""


class Source(enum.IntEnum):
    """The reason to trust a result, from the weakest to the strongest."""

    UNVERIFIED = 0
    """A peer sent it, and this node cannot check its evidence."""
    VERIFIED = 1
    """A peer sent it, and this node recomputed the summary from the evidence."""
    OWN = 2
    """This node attended the table. A later verified result of that table keeps this source."""


class Decision(enum.IntEnum):
    """The player's decision about a result of a table that this node did not attend."""

    NONE = 0
    CONFIRMED = 1
    REJECTED = 2


class HeldResult(Record, frozen=True):
    """A result that a node holds, with its `summary_id` and the identity of its sender."""

    id: Bytes32
    result: Result
    source: Source
    decision: Decision
    sender: bytes

    @property
    def summary(self) -> Summary:
        """The result's summary."""
        return self.result.summary

    @property
    def is_verified(self) -> bool:
        """True if this node computed the summary itself, from its own chain or from evidence."""
        return self.source != Source.UNVERIFIED

    @property
    def rank(self) -> tuple[bool, tuple[int, bool, int], bytes]:
        """The merge order among results of one table. The id only makes the order total."""
        return self.is_verified, progress(self.summary), self.id


def progress(summary: Summary) -> tuple[int, bool, int]:
    """Return a key that orders summaries of one table: by block, and then by settled rolls."""
    return summary.height, summary.status != Status.ROLL_PENDING, -summary.on_hold


def merge(results: Iterable[HeldResult]) -> list[HeldResult]:
    """Return the results of one table that are worth keeping, the best one first.

    The best verified result replaces all others, except the best confirmed one, which counts until
    a better one does. Unverified summaries do not replace each other before one is confirmed,
    because anyone can invent a higher block. Of two copies of one summary, the later one provides
    the evidence and the sender if it is verified and its evidence differs.
    """
    by_id: dict[bytes, HeldResult] = {}
    for held in results:
        old = by_id.get(held.id, held)
        has_new_evidence = held.is_verified and held.result != old.result
        by_id[held.id] = replace(
            held if has_new_evidence else old,
            source=max(old.source, held.source),
            decision=held.decision or old.decision,
        )
    best, *others = sorted(by_id.values(), key=lambda held: held.rank, reverse=True)
    if any(held.source == Source.OWN for held in (best, *others)):
        return [replace(best, source=Source.OWN, decision=Decision.NONE, sender=b"")]
    is_rejected = any(held.is_verified and held.decision == Decision.REJECTED for held in others)
    if is_rejected and not best.decision:
        best = replace(best, decision=Decision.REJECTED)
    kept = [best]
    for held in others:
        if kept[-1].decision == Decision.CONFIRMED:
            break
        if held.decision == Decision.CONFIRMED or not best.is_verified:
            kept.append(held)
    return kept


def counted(results: Iterable[HeldResult]) -> list[HeldResult]:
    """Return the results of one group that count, one per table, oldest first.

    A result counts if this node attended the table or the player confirmed it. A verified result
    also counts if `KNOWN_FOUNDERS_MIN` of its founding validators are computers in results that
    count, which is applied until nothing changes.
    """
    counts: list[HeldResult] = []
    undecided: list[HeldResult] = []
    for held in results:
        if held.source == Source.OWN or held.decision == Decision.CONFIRMED:
            counts.append(held)
        elif held.is_verified and not held.decision:
            undecided.append(held)
    founded_by: dict[bytes, list[HeldResult]] = {}
    for held in undecided:
        for founder in dict.fromkeys(held.summary.founders):
            founded_by.setdefault(founder, []).append(held)
    known_founders: dict[bytes, int] = {}
    for held in counts:  # The list grows during the loop.
        for player in held.summary.players:
            if player.guest or player.removed:
                continue
            for founded in founded_by.pop(player.identity, ()):
                known_founders[founded.id] = known_founders.get(founded.id, 0) + 1
                if known_founders[founded.id] == KNOWN_FOUNDERS_MIN:
                    counts.append(founded)
    best = {held.summary.chain_id: held for held in sorted(counts, key=lambda held: held.rank)}
    return sorted(best.values(), key=lambda held: (held.summary.time_ms, held.id))


@dataclass(frozen=True, slots=True, kw_only=True)
class PlayerStanding:
    """One player's totals over one or more games, in chips.

    Attributes:
        identity: The player's identity key, in hexadecimal.
        name: The player's name in the latest of these games.
        games: The number of games in which the player was a member.
        bought_in: The sum of opening stacks and rebuys.
        stack: The sum of closing stacks.
        net: `stack` minus `bought_in`.
    """

    identity: str
    name: str
    games: int
    bought_in: int
    stack: int
    net: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Standings:
    """The totals of some games, the biggest winner first. Nets, bank and `on_hold` add up to 0."""

    players: tuple[PlayerStanding, ...]
    bank: int
    on_hold: int


def standings(summaries: Sequence[Summary]) -> Standings:
    """Add up the summaries of different tables, which must be ordered from oldest to newest."""
    totals: dict[bytes, tuple[str, int, int, int]] = {}
    for summary in summaries:
        for player in summary.players:
            _, games, bought_in, stack = totals.get(player.identity, ("", 0, 0, 0))
            bought_in, stack = bought_in + player.bought_in, stack + player.stack
            totals[player.identity] = player.name, games + 1, bought_in, stack
    players = (
        PlayerStanding(
            identity=identity.hex(),
            name=name,
            games=games,
            bought_in=bought_in,
            stack=stack,
            net=stack - bought_in,
        )
        for identity, (name, games, bought_in, stack) in totals.items()
    )
    return Standings(
        players=tuple(sorted(players, key=lambda row: (-row.net, row.name, row.identity))),
        bank=sum(summary.bank_result for summary in summaries),
        on_hold=sum(summary.on_hold for summary in summaries),
    )
