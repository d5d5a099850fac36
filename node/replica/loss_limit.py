"""What a state may take from a player whose node has not executed its blocks (PROTOCOL 15.5).

Only a player's own bets take chips from their stack, and a rebuy adds as much to their buy-ins.
A node checks that whenever it skips blocks, because the validators can certify any state.
"""

from collections.abc import Iterable
from contextlib import suppress

import msgspec

from consensus.crypto.signing import key_id
from node.game.operations import bets_of
from node.game.players import Account
from node.game.rules import BetKey
from node.game.state import GameState
from node.replica.state import ChainState


class LossLimit(msgspec.Struct, frozen=True):
    """The worst account that one player can have after a known state.

    Attributes:
        net: The chips that the player has not bet, minus those that they have bought.
        seq: The sequence number of their last action. Below it, actions could be replayed.
        offered: The chips that their pending actions can bet.
    """

    identity: bytes
    net: int
    seq: int = 0
    offered: int = 0

    @classmethod
    def after(
        cls, state: ChainState, identity: bytes, pending: Iterable[object] = ()
    ) -> "LossLimit | None":
        """Return the limit of a player with `pending` operations, or None for a non-member."""
        if (account := _account_of(state, identity)) is None:
            return None
        net = account.chips - account.bought_in
        return cls(identity, net, account.seq, offered_chips(state.game, pending))

    def allows(self, state: ChainState) -> bool:
        """Return True if the player has lost at most their bets in `state`."""
        account = _account_of(state, self.identity)
        if account is None or account.seq < self.seq:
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


def _account_of(state: ChainState, identity: bytes) -> Account | None:
    slot = state.membership.slot_of(key_id(identity))
    if slot is None or state.membership.identity_of(slot) != identity:
        return None
    return state.game.accounts[slot]
