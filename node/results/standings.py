"""Merge the results of a group's games, and add up the ones that count (PROTOCOL 16.3).

A node can hold several summaries of one table, but at most one of them counts. Which one
counts depends only on the set of results, not on the order in which they arrived.
"""

import enum
from collections import Counter
from collections.abc import Collection, Iterable, Sequence

import msgspec
from msgspec.structs import replace

from consensus.encoding import Bytes32, Record, Uint
from node.replica.names import name_key
from node.results.summary import Match, PlayerResult, Result, Status, Summary

KNOWN_FOUNDERS_MIN = 2
"""How many of a table's founders must be known for its result to count in the standings.

This applies to a verified result of a table that this node did not attend, unless the player has
confirmed it. A founder is one of the table's first validators. It is known if it is a player in
another result that counts. One is not enough, because a single computer can rig its own dice.
"""

UNRANKED_REMOVAL_VERSION = 15
"""The first rules version in which a removed player has no place. Older games keep their wins."""


class Source(enum.IntEnum):
    """The reason to trust a result, from the weakest to the strongest."""

    UNVERIFIED = 0
    """A peer sent the result, and this node cannot check its evidence."""
    VERIFIED = 1
    """A peer sent the result, and this node recomputed its chip counts from the evidence."""
    OWN = 2
    """This node attended the table, and computed the summary from its own chain."""


class Decision(enum.IntEnum):
    """Whether the player has confirmed or rejected a game result that a peer has sent."""

    NONE = 0
    CONFIRMED = 1
    REJECTED = 2


class HeldResult(Record, frozen=True):
    """A table's result (its final or latest chip counts) that a node stores, with its origin.

    Attributes:
        id: The result's id, as computed by `summary_id`.
        sender: The identity of the node that sent or computed it.
        floor: If this node played at the table, the chips that its player had not bet or offered to
            bet. A later result from a peer is suspect if it leaves the player with fewer.
    """

    id: Bytes32
    result: Result
    source: Source
    decision: Decision
    sender: bytes
    floor: Uint = 0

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
        """The sort key for choosing among the reported results of one table; greater is better.

        A verified result beats an unverified one. Next, the result that reflects more of the game
        wins. The id only breaks ties.
        """
        return self.is_verified, progress(self.summary), self.id


def progress(summary: Summary) -> tuple[int, bool, int]:
    """Return a key that sorts results of one table by how much of the game they cover.

    The result of a higher block is greater. At the same block, a result without an unsettled roll
    is greater, and after that the one in which fewer chips depend on unsettled rolls.
    """
    return summary.height, summary.status != Status.ROLL_PENDING, -summary.on_hold


def merge(results: Iterable[HeldResult]) -> list[HeldResult]:
    """Choose which of several reports of one table's result to keep, and return them best first.

    Verified results rank above unverified ones, and then later blocks above earlier ones. The best
    result that this node computed itself is always kept. If it covers at least as much of the game
    as the top-ranked result, nothing else is kept.

    Otherwise the top-ranked result is kept too. It might not count in the standings, so the best
    result that the player confirmed is also kept, unless the node's own ranks higher. If no result
    is verified, all those above the confirmed one are kept, because anyone can claim a later block.
    With no confirmed result either, all are kept.

    Two results with the same summary are first merged into one. If the later one in `results` is
    verified and has different evidence, its evidence is used. So is its sender, unless one of the
    two is this node's own result. A peer's `Result.follows` replaces only an unverified one.
    """
    by_id: dict[bytes, HeldResult] = {}
    for new in results:
        old = by_id.get(new.id, new)
        witness = old if old.is_verified and new.source != Source.OWN else new
        held = replace(new, result=replace(new.result, follows=witness.result.follows))
        has_new_evidence = held.is_verified and held.result != old.result
        by_id[held.id] = replace(
            held if has_new_evidence else old,
            source=max(old.source, held.source),
            decision=held.decision or old.decision,
        )
        if Source.OWN in {old.source, held.source}:
            own = held if held.source == Source.OWN else old
            by_id[held.id] = replace(own, result=by_id[held.id].result)
    best, *others = sorted(by_id.values(), key=lambda held: held.rank, reverse=True)
    own_results = [held for held in (best, *others) if held.source == Source.OWN][:1]
    if own_results and progress(best.summary) <= progress(own_results[0].summary):
        return own_results
    if own_results:
        others = others[: others.index(own_results[0])]
    is_rejected = any(held.is_verified and held.decision == Decision.REJECTED for held in others)
    if is_rejected and not best.decision:
        best = replace(best, decision=Decision.REJECTED)
    kept = [best]
    for held in others:
        if kept[-1].decision == Decision.CONFIRMED:
            break
        if held.decision == Decision.CONFIRMED or not best.is_verified:
            kept.append(held)
    return kept + own_results


def own_identity(results: Iterable[HeldResult]) -> bytes:
    """Return this node's identity key, taken from a result that it computed itself.

    Returns b"" if all of `results` came from peers.
    """
    return next((held.sender for held in results if held.source == Source.OWN), b"")


def charges_player(summary: Summary, keys: Collection[bytes], names: Collection[str]) -> bool:
    """Return True if a summary says that the local player has won or lost chips.

    The player has one of the identity `keys`, or a name whose `name_key` is in `names`.
    """
    return any(
        player.net and (player.identity in keys or name_key(player.name) in names)
        for player in summary.players
    )


def own_names(results: Iterable[HeldResult], me: bytes) -> set[str]:
    """Return the normalized names that the identity `me` used at the tables of `results`.

    Only results that this node computed itself are used, not those from peers.
    """
    entries = (held.summary.player(me) for held in results if held.source == Source.OWN)
    return {name_key(entry.name) for entry in entries if entry is not None}


def own_keys(results: Sequence[HeldResult], me: bytes) -> set[bytes]:
    """Return `me`, and the keys that have used its names in own or confirmed results.

    Such a key can be the player's other device, which keeps the player's row under a new name.
    """
    names = own_names(results, me)
    trusted = (h for h in results if h.source == Source.OWN or h.decision == Decision.CONFIRMED)
    players = (player for held in trusted for player in held.summary.players)
    return {me, *(player.identity for player in players if name_key(player.name) in names)}


def _could_follow(
    later: Summary, own: HeldResult, keys: Collection[bytes], names: Collection[str]
) -> bool:
    """Return True if a peer's summary `later` could follow this node's result `own`.

    Both describe the same table, and `later` describes a later block. The local player did not act
    after `own`, so `later` must not show that they bought more chips, or lost chips that they had
    not bet. The player's other devices have one of `keys` or `names`. They must not lose chips
    either, because the standings would charge that loss to the same person.
    """
    me = own.sender
    if own.result.match == Match.FINISHED:
        return False
    if own.summary.player(me) is None:
        return not charges_player(later, keys, names)
    before, after = (
        {p.identity: p for p in summary.players if p.identity in keys or name_key(p.name) in names}
        for summary in (own.summary, later)
    )
    return before.keys() == after.keys() and all(
        (old.name, old.bought_in) == (after[key].name, after[key].bought_in)
        and after[key].stack >= (own.floor if key == me else old.stack)
        for key, old in before.items()
    )


def accepted(results: Sequence[HeldResult], me: bytes) -> list[HeldResult]:
    """Return the results of one group's tables that may count in the standings of the player `me`.

    There is one per table. A result is accepted if this node computed it from its own
    chain, or if the player confirmed it.

    Any other result is accepted only if all of these hold:

    - It is verified, and the player has not rejected it.
    - It takes no chips from the player that they have not bet.
    - This node attended its table, or at least `KNOWN_FOUNDERS_MIN` of the table's first validators
      are players in other accepted results.
    """
    own = {held.summary.chain_id: held for held in results if held.source == Source.OWN}
    keys, names = own_keys(results, me), own_names(results, me)
    counts: list[HeldResult] = []
    later: list[HeldResult] = []  # They make nobody known, because one founder can invent them.
    undecided: list[HeldResult] = []
    for held in results:
        if held.source == Source.OWN or held.decision == Decision.CONFIRMED:
            counts.append(held)
        elif held.decision or not held.is_verified:
            continue
        elif (attended := own.get(held.summary.chain_id)) is not None:
            if _could_follow(held.summary, attended, keys, names):
                later.append(held)
        elif not charges_player(held.summary, keys, names):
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
    ranked = sorted([*counts, *later], key=lambda held: held.rank)
    return list({held.summary.chain_id: held for held in ranked}.values())


def games_of(results: Iterable[HeldResult]) -> list[list[HeldResult]]:
    """Group results of different tables into games, each with its tables in the order of play.

    The games are ordered by their last results in `results`. Among the results that count, only a
    game from before rules version 17 has several tables.
    """
    games: dict[bytes, list[HeldResult]] = {}
    for held in results:
        games[held.summary.game] = [*games.pop(held.summary.game, ()), held]
    return [sorted(tables, key=lambda held: table_order(held.summary)) for tables in games.values()]


def table_order(summary: Summary) -> tuple[bool, bool, int]:
    """Return a sort key that puts the tables of one game in the order of play.

    The game's first table comes first. The tables that continue it follow in the order of their
    results' block times. One that has no block yet has no time, and comes last.
    """
    return bool(summary.continues), not summary.time_ms, summary.time_ms


class PlayerStanding(msgspec.Struct, frozen=True, kw_only=True):
    """One person's totals over one or more games, in chips.

    Attributes:
        name: The person's newest name.
        devices: The identity keys with which the person has played, in hexadecimal, oldest first.
        color: The number of the person's color in the latest of these games.
        wins: In a group's standings, the number of games in which they were among the `winners`.
        games: The number of games that the person took part in.
        rebuys: The number of rebuys.
        bought_in: The chips that the person was given. A stack that was carried to the next table
            or device of the same game counts once.
        stack: `bought_in` plus `net`. In one game, that is the closing stack.
        net: The chips that the person has won, or lost if negative.
        place: 1 plus the number of people with more `wins`, or as many and a greater `net`. In one
            game, only those count whose bet has been decided and who have not been removed. The
            others have place 0, and come last.
    """

    name: str
    devices: tuple[str, ...] = ()
    color: int = 0
    wins: int = 0
    games: int = 0
    rebuys: int = 0
    bought_in: int = 0
    stack: int = 0
    net: int = 0
    place: int = 0


class Omitted(msgspec.Struct, frozen=True, kw_only=True):
    """The number of people whom an excerpt of the standings leaves out, and their chips in all."""

    count: int
    bought_in: int
    stack: int
    net: int


class Standings(msgspec.Struct, frozen=True, kw_only=True):
    """The players' totals over some games, in the order of their places.

    `on_hold` is the chips that belong to nobody yet, because they depend on an unsettled roll. The
    players' net winnings (with those `omitted`), `bank` and `on_hold` add up to 0. `ranked` counts
    the players who have a place, also those omitted.
    """

    players: tuple[PlayerStanding, ...]
    bank: int
    on_hold: int
    ranked: int
    omitted: Omitted | None = None

    @property
    def leaders(self) -> tuple[PlayerStanding, ...]:
        """Those in first place of one game, or nobody if the chips on hold could change that."""
        rows = self.players[: self.ranked]
        close = tuple(row for row in rows if row.net + self.on_hold >= rows[0].net)
        return () if self.on_hold and len(close) > 1 else close


def _bettors(summaries: Sequence[Summary]) -> set[tuple[bytes, str]]:
    """Return the game and the `name_key` of each person that has placed a bet in it.

    Only a table that has ended after some play tells a spectator from a player who broke even.
    """
    bettors: set[tuple[bytes, str]] = set()
    for summary in summaries:
        has_play = any(player.net for player in summary.players)
        marks_spectators = summary.status == Status.ENDED and has_play
        for player in summary.players:
            if player.net or (marks_spectators and player.has_played):
                bettors.add((summary.game, name_key(player.name)))
    return bettors


def standings(summaries: Sequence[Summary], decided: Collection[bytes] = ()) -> Standings:
    """Add up the results of several tables for each person, who is identified by name.

    Names that `name_key` treats as equal belong to one person. A table does not count for a member
    who has not played at it, nor an ended game for its spectators. `summaries` come from
    `People.named`, in the order of play. `decided` has identity keys for which a bet is known to be
    decided, which the summary of a running table does not show for a player who is even.
    """
    rows: dict[str, PlayerStanding] = {}
    previous: dict[tuple[bytes, str], PlayerResult] = {}  # A person's last entry in each game.
    bettors = _bettors(summaries)
    statuses = {summary.game: summary.status for summary in summaries}
    ended = {game for game, _ in sorted(bettors) if statuses[game] == Status.ENDED}
    for summary in summaries:
        for player in summary.players:
            name = player.name
            key = name_key(name)
            has_watched = summary.game in ended and (summary.game, key) not in bettors
            # A restored seat's new key belongs to its row, even if that key never bets.
            is_restored = player.guest and (summary.game, key) in previous
            if has_watched or not (player.has_played or is_restored):
                continue
            row = rows.get(key, PlayerStanding(name=name))
            before, previous[summary.game, key] = previous.get((summary.game, key)), player
            bought_in = row.bought_in + max(0, player.bought_in - (before.stack if before else 0))
            rows[key] = PlayerStanding(
                name=name,
                devices=tuple(dict.fromkeys((*row.devices, player.identity.hex()))),
                color=player.color if player.has_played else row.color,
                games=row.games + (before is None),
                rebuys=row.rebuys + max(0, player.rebuys - (before.rebuys if before else 0)),
                bought_in=bought_in,
                stack=bought_in + row.net + player.net,
                net=row.net + player.net,
            )
    is_excluded = {
        name_key(player.name): player.removed and summary.rules_version >= UNRANKED_REMOVAL_VERSION
        for summary in summaries
        for player in summary.players
    }
    contenders = {
        key
        for (game, key), player in previous.items()
        if ((game, key) in bettors or player.identity in decided) and not is_excluded[key]
    }
    others = sorted((row for key, row in rows.items() if key not in contenders), key=_best_first)
    return Standings(
        players=(*_ranked(row for key, row in rows.items() if key in contenders), *others),
        ranked=len(contenders),
        bank=sum(summary.bank_result for summary in summaries),
        on_hold=sum(summary.on_hold for summary in summaries),
    )


def _best_first(row: PlayerStanding) -> tuple[int, int, str]:
    return -row.wins, -row.net, row.name


def _ranked(rows: Iterable[PlayerStanding]) -> tuple[PlayerStanding, ...]:
    ranked = enumerate(sorted(rows, key=_best_first), 1)
    places: dict[tuple[int, int], int] = {}
    return tuple(replace(row, place=places.setdefault((row.wins, row.net), n)) for n, row in ranked)


def winners(
    games: Sequence[Sequence[Summary]], void: Collection[bytes] = ()
) -> list[tuple[str, ...]]:
    """Return the names of those who took first place, for each of a group's games.

    `games` and their tables are in the order of play. A game has winners once it has ended or
    another has followed it, if at least two have bet, and chips on hold cannot change the lead.
    The games whose ids are in `void` have none.
    """
    names = []
    for tables in games:
        leaders = tuple(row.name for row in standings(tables).leaders)
        is_over = tables[-1].status == Status.ENDED or tables is not games[-1]
        has_winners = is_over and len(_bettors(tables)) > 1 and tables[0].game not in void
        names.append(leaders if has_winners else ())
    return names


def group_standings(games: Sequence[Sequence[Summary]], void: Collection[bytes] = ()) -> Standings:
    """Add up a group's `games`, and rank by wins, so that one wild game cannot decide a season."""
    totals = standings([summary for tables in games for summary in tables])
    wins = Counter(name_key(name) for names in winners(games, void) for name in names)
    rows = (replace(row, wins=wins[name_key(row.name)]) for row in totals.players)
    return replace(totals, players=_ranked(rows), ranked=len(totals.players))
