"""The result of one table: each player's buy-ins and closing stack at one block (PROTOCOL 16.2).

The format of `Summary` never changes, so that every version can read the results of every other.
For that reason its limits may grow, but never shrink.
"""

import enum
from collections.abc import Sequence
from typing import Annotated, TypeAlias

import msgspec

from consensus.encoding import Bytes32, Digest, Record, Uint, digest, encode
from node.game.cash_out import cash_out
from node.game.params import PLAYERS_MAX
from node.game.session import Phase
from node.replica.genesis import ORIGINS_MAX, Descriptor, chain_id_of, colors_of
from node.replica.names import name_key
from node.replica.state import ChainState

ENTRIES_MAX = PLAYERS_MAX
"""The most players or validators in a summary."""
EVIDENCE_BYTES_MAX = 16 << 20
"""Size limit of a result's evidence, in which a player with 64 bets takes about 2.2 kB."""
NO_COLOR = 2_047
"""The value of `PlayerResult.color` that marks a member who is not a player.

Such a member is a computer that only hosts players on phones, for example a shared screen, or
somebody who only watched a game. A spectator must not beat those who played and lost.
"""
FOLLOWS_MAX = 8
"""The most games that a result names as earlier. One would do if no node ever lacked a game."""

Follows: TypeAlias = Annotated[
    tuple[tuple[Bytes32, Uint], ...], msgspec.Meta(max_length=FOLLOWS_MAX)
]
_Name = Annotated[str, msgspec.Meta(min_length=1, max_length=96)]
_Flag = Annotated[int, msgspec.Meta(ge=0, le=1)]
_Chips = Annotated[int, msgspec.Meta(ge=0, le=2**53 - 1)]
_Identities = Annotated[tuple[Bytes32, ...], msgspec.Meta(max_length=ENTRIES_MAX)]


class Status(enum.IntEnum):
    """The state of a game at the block that its summary describes."""

    OPEN = 0
    ROLL_PENDING = 1
    """Betting has closed for a roll that is not settled, so some chips may have no owner yet."""
    ENDED = 2


class Match(enum.IntEnum):
    """Whether a game is a match, and has ended with its last hand. Only that gives a win."""

    NONE = 0
    """A casino game, or any game from before rules version 17."""
    UNFINISHED = 1
    FINISHED = 2


class PlayerResult(Record, frozen=True):
    """One member's result at one table.

    Attributes:
        bought_in: The opening stack plus the rebuys, in chips.
        stack: The closing stack.
        rebuys: The number of rebuys in the whole game so far.
        color: The number of the member's color, or `NO_COLOR`.
    """

    identity: Bytes32
    name: _Name
    guest: _Flag
    removed: _Flag
    bought_in: _Chips
    stack: _Chips
    rebuys: Uint = 0
    color: Annotated[int, msgspec.Meta(ge=0, le=NO_COLOR)] = 0

    @property
    def net(self) -> int:
        """The chips that the player has won, or lost if negative."""
        return self.stack - self.bought_in

    @property
    def has_played(self) -> bool:
        """False for a member who never played, such as a computer that only hosted phones.

        The standings omit such members. A member whose net result is not 0 always counts as having
        played, so a forged summary cannot hide a win or a loss this way.
        """
        return self.color != NO_COLOR or self.net != 0


class Summary(Record, frozen=True):
    """The result of a table at one final block.

    Attributes:
        group: The id that all games of the group share.
        chain_id: The table's id.
        name: The table's name.
        rules_version: The version of the rules under which the game was played.
        height: The height of the block.
        time_ms: The block's time, in milliseconds since the Unix epoch; 0 before the first block.
        status: Whether the game has ended, or waits for a roll.
        founders: The identities of the validators of the first epoch.
        validators: The identities of the validators at this block.
        bank_opening: The chips that the bank started with.
        bank_closing: The chips that the bank has left after all open bets are cashed out.
        on_hold: The chips that nobody is credited with yet, because an unsettled roll decides
            who gets them.
        players: The result of each member, in slot order.
        continues: If this table continues a game begun at another table, the chain id of the
            game's first table; otherwise b"".
    """

    group: Annotated[bytes, msgspec.Meta(min_length=16, max_length=16)]
    chain_id: Bytes32
    name: _Name
    rules_version: Uint
    height: Uint
    time_ms: Uint
    status: Status
    founders: _Identities
    validators: _Identities
    bank_opening: _Chips
    bank_closing: _Chips
    on_hold: _Chips
    players: Annotated[tuple[PlayerResult, ...], msgspec.Meta(max_length=ENTRIES_MAX)]
    continues: Annotated[bytes, msgspec.Meta(max_length=32)] = b""

    @property
    def game(self) -> bytes:
        """The id of the game, which is the chain id of its first table."""
        return self.continues or self.chain_id

    @property
    def bank_result(self) -> int:
        """The chips that the bank has won."""
        return self.bank_closing - self.bank_opening

    def player(self, identity: bytes) -> PlayerResult | None:
        """Return the result of the member with this identity key, or None."""
        return next((player for player in self.players if player.identity == identity), None)

    def is_consistent(self) -> bool:
        """Return True if no player is listed twice, and no chips are created or lost.

        The players' net results, the bank's result and `on_hold` (the chips whose owner depends on
        an unsettled roll) must add up to 0.
        """
        is_distinct = len({player.identity for player in self.players}) == len(self.players)
        nets = sum(player.net for player in self.players)
        return is_distinct and nets + self.bank_result + self.on_hold == 0


class Result(Record, frozen=True):
    """The summary of a table's outcome, with evidence from which it can be recomputed.

    Only a node with the same version of the rules can recompute it.

    Attributes:
        match: Tells a podium from an early end, which the summary's frozen format cannot.
        origins: The chain id and height of each of `Descriptor.origins`.
        follows: The id and height of the group's latest other games, as a node at the table knew
            them at this block. The evidence does not prove them. See `GameOrder`.
        restored: The slots of the guests who took over the seat of their latest earlier namesake.
            A result that release 0.6.0 has stored lists none.
    """

    summary: Summary
    evidence: Annotated[bytes, msgspec.Meta(max_length=EVIDENCE_BYTES_MAX)]
    match: Match = Match.NONE
    origins: Annotated[tuple[tuple[Bytes32, Uint], ...], msgspec.Meta(max_length=ORIGINS_MAX)] = ()
    follows: Follows = ()
    restored: Annotated[tuple[Uint, ...], msgspec.Meta(max_length=ENTRIES_MAX)] = ()

    def seat_stacks(self) -> list[tuple[PlayerResult, int]]:
        """Return each member with the closing stack of their seat.

        The summary closes the old key of a restored seat at the moment of the restore. The seat
        has played on under its last key.
        """
        players, restored = self.summary.players, {*self.restored}
        stacks = [player.stack for player in players]
        later_stacks: dict[str, int] = {}
        for slot in reversed(range(len(players) if restored else 0)):
            key = name_key(players[slot].name)
            stacks[slot] = later_stacks.pop(key, stacks[slot])
            if slot in restored:
                later_stacks[key] = stacks[slot]
        return [*zip(players, stacks, strict=True)]


def summary_id(summary: Summary) -> Digest:
    """Return the hash by which a player confirms or rejects exactly this summary."""
    return digest("summary", encode(summary))


def result_at(descriptor: Descriptor, state: ChainState, evidence: bytes = b"") -> Result:
    """Return the `Result` of the table that `descriptor` created, at the block of `state`."""
    game, match = state.game, Match.NONE
    if game.params.hands:
        is_finished = state.membership.has_ended and game.clock.is_over(game.params)
        match = Match.FINISHED if is_finished else Match.UNFINISHED
    origins = tuple((origin.chain_id, origin.height) for origin in descriptor.origins)
    members = state.membership.members
    restored = tuple(
        slot
        for slot, member in enumerate(members)
        for old in member.replaces
        if name_key(members[old].nickname) == name_key(member.nickname)
    )
    return Result(summarize(descriptor, state), evidence, match, origins, restored=restored)


def summarize(descriptor: Descriptor, state: ChainState) -> Summary:
    """Return the result of the table that `descriptor` created, at the final block of `state`."""
    game, membership = state.game, state.membership
    members, closing = membership.members, cash_out(game)
    # A restored seat's old key closes with the chips that are the new key's buy-in.
    pairs = zip(closing.stacks, game.accounts, strict=True)
    stacks = [stack + account.handed_over for stack, account in pairs]
    colors = _colors(descriptor, state, stacks)
    return Summary(
        group=descriptor.group,
        chain_id=chain_id_of(descriptor),
        name=descriptor.name,
        rules_version=descriptor.version,
        height=state.height,
        time_ms=state.time_ms,
        status=_status(state),
        founders=tuple(descriptor.members[slot].identity for slot in descriptor.validators),
        validators=tuple(members[slot].identity for slot in membership.validator_slots),
        bank_opening=game.params.bank,
        bank_closing=closing.bank,
        on_hold=closing.on_hold,
        players=tuple(
            PlayerResult(
                member.identity,
                member.nickname,
                member.guest,
                member.removed,
                account.bought_in,
                stack,
                account.rebuys,
                color,
            )
            for member, account, stack, color in zip(
                members, game.accounts, stacks, colors, strict=True
            )
        ),
        continues=descriptor.continues,
    )


def _status(state: ChainState) -> Status:
    sessions = state.game.sessions
    if any(session is not None and session.phase == Phase.CLOSED for session in sessions):
        return Status.ROLL_PENDING
    return Status.ENDED if state.membership.has_ended else Status.OPEN


def _colors(descriptor: Descriptor, state: ChainState, stacks: Sequence[int]) -> list[int]:
    """Return each member's color, or `NO_COLOR` for a member who is not a player."""
    colors = colors_of(descriptor, [member.nickname for member in state.membership.members])
    non_players = _find_mere_hosts(state) | _find_spectators(state, stacks)
    return [NO_COLOR if slot in non_players else n % NO_COLOR for slot, n in enumerate(colors)]


def _find_mere_hosts(state: ChainState) -> set[int]:
    """Return the slots of the computers that only host players, and have not played."""
    game, members = state.game, state.membership.members
    has_guests = any(member.guest for member in members)
    seated = {slot for session in game.sessions if session for slot in session.seat_of}
    hosts = set()
    for slot, (member, account) in enumerate(zip(members, game.accounts, strict=True)):
        plays = member.guest or slot in seated or account.rolls or account.rebuys
        if not plays and (has_guests or member.is_table):
            hosts.add(slot)
    return hosts


def _find_spectators(state: ChainState, stacks: Sequence[int]) -> set[int]:
    """Return the slots of the members who never bet in an ended game in which others did."""
    has_bet = [
        account.rolls > 0 or stack != account.bought_in
        for account, stack in zip(state.game.accounts, stacks, strict=True)
    ]
    if state.membership.has_ended and any(has_bet):
        return {slot for slot in range(len(has_bet)) if not has_bet[slot]}
    return set()
