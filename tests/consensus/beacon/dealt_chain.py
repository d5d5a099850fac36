"""A beacon state whose dealings are certified, for tests that settle its rolls by hand."""

import msgspec

from consensus.beacon.block_items import Opening, SecretPosition, Settle
from consensus.beacon.state import BeaconState, SettledRoll
from consensus.encoding import digest, encode
from consensus.protocol.validators import quorum
from consensus.vss.dealing import Dealing
from tests.consensus.beacon.harness import certify, make_context, make_dealing, open_secret

CLOSE = digest("block", b"close")
replace = msgspec.structs.replace


class DealtChain:
    """A beacon state with certified dealings, and all the shares needed to settle its rolls."""

    def __init__(self, n: int, *, dealers: int | None = None) -> None:
        """Certify batch 0 of the first `dealers` validators, or of all `n` by default."""
        self.n = n
        self.context = make_context(n)
        self.t = quorum(n)
        self.dealings: dict[tuple[int, int], Dealing] = {}
        self.state = BeaconState.genesis(self.context)
        for dealer in range(n if dealers is None else dealers):
            assert self.add(make_dealing(n, dealer)) is None

    def add(self, dealing: Dealing, published: tuple[int, ...] = ()) -> str | None:
        self.dealings[dealing.header.dealer, dealing.batch] = dealing
        ackers = [j for j in range(self.n) if j not in published]
        return self.state.add_certificate(encode(certify(dealing, self.n, ackers, published)))

    def close(self, height: int = 1, close_hash: bytes = CLOSE) -> int:
        roll = self.state.close(height)
        self.state.bind(close_hash)
        return roll

    def open_position(
        self, position: SecretPosition, holders: tuple[int, ...] | None = None
    ) -> Opening:
        dealing = self.dealings[position.dealer, position.batch]
        return open_secret(dealing, position.index, holders or tuple(range(self.t)))

    def settle_item(self, roll: int, holders: tuple[int, ...] | None = None) -> Settle:
        pending = next(p for p in self.state.pending if p.roll == roll)
        return Settle(
            2, roll, tuple(self.open_position(position, holders) for position in pending.positions)
        )

    def fork(self, *, fresh: bool = False) -> DealtChain:
        """Return a copy with a forked state.

        If `fresh` is True, its verification cache is empty.
        """
        copy = DealtChain.__new__(DealtChain)
        copy.__dict__.update(self.__dict__)
        if fresh:
            copy.context = make_context(self.n)
            copy.state = BeaconState.from_leaves(copy.context, self.state.leaves())
        else:
            copy.state = self.state.fork()
        return copy

    def settle(self, roll: int, holders: tuple[int, ...] | None = None) -> SettledRoll | str:
        return self.state.settle(encode(self.settle_item(roll, holders)))


def with_first_opening(settle: Settle, opening: Opening) -> Settle:
    return replace(settle, openings=(opening, *settle.openings[1:]))
