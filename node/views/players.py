"""Per-player view that combines replicated state with this node's local link statistics.

The replicated part comes from the finalized state, where the genesis or an approved join request
binds each name to a key, so nobody can use another player's name. The local part describes this
node's link to the player's node. The two parts share no fields, and both are read-only.
"""

from collections.abc import Sequence

import msgspec

from node.game.players import RollHistoryEntry
from node.game.state import GameState
from node.replica.membership import Membership
from node.views.columns import max_width, pad

KEY_CHARS = 16
"""Number of hex digits of a public key that are displayed for comparison."""


class ReplicatedPlayer(msgspec.Struct, frozen=True, kw_only=True):
    """A player's data in the finalized state, identical on every node. Amounts are in chips.

    Attributes:
        sessions: The sessions in which the player has a seat.
        at_stake: The total of the player's bets in all sessions.
        rolls: The number of settled rolls that decided one of the player's bets.
        bought_in: The opening stack plus all rebuys.
        net: The chips that this key has won. Open bets count at face value.
        actions: The number of actions that the player has signed.
    """

    slot: int
    name: str
    key: str
    votes: bool
    cheated: bool
    removed: bool
    balance: int
    open_bets: int
    at_stake: int
    sessions: tuple[int, ...]
    rolls: int
    won: int
    lost: int
    bought_in: int
    net: int
    actions: int
    history: tuple[RollHistoryEntry, ...]


class PlayerLink(msgspec.Struct, frozen=True, kw_only=True):
    """Statistics of this node's link to a player's node, since this node started."""

    is_local: bool
    connected: bool
    is_elsewhere: bool = False
    remote: str
    frames_received: int
    frames_sent: int
    bans: int


class PlayerSession(msgspec.Struct, frozen=True, kw_only=True):
    """Read-only view of one player: replicated account data and local link statistics."""

    agreed: ReplicatedPlayer
    local: PlayerLink


def replicated_player(state: GameState, membership: Membership, slot: int) -> ReplicatedPlayer:
    """Return the replicated data of the member in `slot`, from a finalized state."""
    member, account = membership.members[slot], state.accounts[slot]
    sessions = [
        number
        for number, session in enumerate(state.sessions)
        if session is not None and session.seated_at(slot) is not None
    ]
    return ReplicatedPlayer(
        slot=slot,
        name=member.nickname,
        key=member.identity.hex()[:KEY_CHARS],
        votes=slot in membership.validator_slots,
        cheated=bool(member.offence),
        removed=bool(member.removed),
        balance=account.chips,
        open_bets=account.open_bets,
        at_stake=state.chips_at_stake(slot),
        sessions=tuple(sessions),
        rolls=account.rolls,
        won=account.won,
        lost=account.lost,
        bought_in=account.bought_in,
        net=state.net_of(slot),
        actions=account.seq,
        history=account.roll_history(),
    )


def players_text(players: Sequence[PlayerSession]) -> str:
    """Format the players as a text table with their chips and connection status."""
    width = max_width(["player", *(player.agreed.name for player in players)])
    head = (
        f"{'player':<{width}}  {'key':<{KEY_CHARS}} {'stack':>9} {'bets':>7} "
        f"{'buy-ins':>8} {'net':>8}"
    )
    lines = [f"  {head}  link"]
    for player in players:
        account = player.agreed
        absence = "not at this table" if player.local.is_elsewhere else "not connected"
        state = "connected" if player.local.connected else absence
        link = "you" if player.local.is_local else state
        lines.append(
            f"  {pad(account.name, width)}  {account.key}"
            f" {account.balance:>9,} {account.at_stake:>7,}"
            f" {account.bought_in:>8,} {account.net:>+8,}  {link}"
        )
    return "\n".join(lines) + "\n"
