"""A guest of a simulated game, whose seat is restored to one new key after another."""

from pathlib import Path

from msgspec.structs import replace

from netsim.cluster.genesis import build_signed_table
from node.game.operations import Ready, Roll, Sit
from node.game.params import encode_params
from node.game.versions import KNOWN_RULES, NEWEST_RULES
from node.replica.membership import Admit
from node.replica.mempool import sign_action
from node.views.table import PlayerViews, build_view
from tests.node.moving_game import BEN, KEYS, NAMES, PARAMS, MovingGame
from tests.node.replica.memberships import signed_join

FIRST_SLOT = len(NAMES)


class GuestGame:
    """Three computers and the guest Gina, who has sat down. Ben has the dice."""

    def __init__(self, version: int = NEWEST_RULES, **changes) -> None:
        params = replace(PARAMS, version=KNOWN_RULES.index(version) + 1, **changes)
        self.game = MovingGame(build_signed_table(KEYS, encode_params(params), nicknames=NAMES))
        self.key, request = signed_join(b"first", chain_id=self.game.table.chain_id, name="Gina")
        self.game.act(BEN, Admit(request, params.buy_in, ()))
        self.act(Sit(0))

    @property
    def final(self):
        return self.game.replicas[BEN].final

    @property
    def slot(self) -> int:
        return len(self.final.membership.members) - 1

    @property
    def session(self):
        return self.final.game.session_in(0)

    @property
    def seat(self):
        return self.session.seats[self.session.seat_of[self.slot]]

    def act(self, *operations) -> None:
        """Let the guest sign an action, and wait until it is final."""
        game, seq = self.game, self.final.game.accounts[self.slot].seq + 1
        action = sign_action(self.key, game.table.chain_id, self.slot, seq, operations)
        now = game.network.clock(BEN)
        game.network.perform(BEN, game.replicas[BEN].forward([action.envelope], now))
        game.wait()
        assert self.final.game.accounts[self.slot].seq == seq

    def restore(self) -> None:
        old, game = self.slot, self.game
        self.key, request = signed_join(b"%d" % old, chain_id=game.table.chain_id, name="Gina")
        for host in game.replicas:
            if self.slot == old:
                game.act(host, Admit(request, 0, (old,)))
        assert self.slot == old + 1

    def roll(self) -> None:
        before = self.session.rolls
        self.act(Ready(0))
        for operation in Ready(0), Roll(0):
            for host in self.game.replicas:
                if self.session.rolls == before:
                    self.game.act(host, operation)
        while self.session.rolls == before:  # Nobody may have the bet that a shooter needs.
            self.game.wait(5_000)

    def view(self):
        final, names = self.final, [*self.final.membership.names().values()]
        return build_view(
            final.game, (), table="friday", names=names, me=BEN, state_root=final.root,
            membership=final.membership, player_views=PlayerViews(self.game.table.descriptor),
        )  # fmt: skip

    def write(self, root: Path) -> Path:
        return self.game.write(root)
