"""What a state may take from a player whose node has not executed its blocks (PROTOCOL 15.5).

Only a player's own bets take chips from their stack, and a rebuy adds as much to their buy-ins.
A node checks that whenever it skips blocks, because the validators can certify any state.
"""

from collections.abc import Iterable
from contextlib import suppress

import msgspec

from consensus.crypto.signing import key_id
from node.game.operations import bets_of
from node.game.rules import BetKey
from node.game.state import GameState
from node.replica.genesis import MemberKeys
from node.replica.state import ChainState


class LossLimit(msgspec.Struct, frozen=True):
    """The worst account that one player can have after a known state.

    Attributes:
        keys: The name and first keys of the player's computer. Standings go by the name.
        bought_in: The chips that they have bought. A lower figure would hide a theft from `net`.
        net: The chips that the player has not bet, minus those that they have bought.
        seq: The sequence number of their last action. Below it, actions could be replayed.
        offered: The chips that their pending actions can bet.
    """

    keys: MemberKeys
    bought_in: int
    net: int
    seq: int = 0
    offered: int = 0

    @classmethod
    def after(
        cls, state: ChainState, identity: bytes, pending: Iterable[object] = ()
    ) -> LossLimit | None:
        """Return the limit of a player with `pending` operations, or None for a non-member."""
        if (slot := state.membership.slot_of(key_id(identity))) is None:
            return None
        keys, account = state.membership.members[slot].as_founder(), state.game.accounts[slot]
        net = account.chips - account.bought_in
        return cls(keys, account.bought_in, net, account.seq, offered_chips(state.game, pending))

    def allows(self, state: ChainState) -> bool:
        """Return True if the player has lost at most their bets in `state`."""
        if (slot := state.membership.slot_of(key_id(self.keys.identity))) is None:
            return False
        member, account = state.membership.members[slot], state.game.accounts[slot]
        if member.guest or member.as_founder() != self.keys:  # A guest's seat can be given away.
            return False
        if account.seq < self.seq or account.bought_in < self.bought_in:
            return False
        offered = self.offered if account.seq > self.seq else 0
        return account.chips - account.bought_in >= self.net - offered


def offered_chips(game: GameState, operations: Iterable[object]) -> int:
    """Return the most chips that `operations` can take from a stack, as stakes and as vig."""
    chips = 0
    for bet in (bet for operation in operations for bet in bets_of(operation)):
        vig = 0
        with suppress(Exception):  # The rules need not know the vig of a bet that they refuse.
            vig = game.session_in(bet.session).rules.vig(BetKey(bet.kind, bet.number), bet.amount)
        chips += bet.amount + vig + bool(vig)  # The vig of a raised bet is rounded anew.
    return chips
