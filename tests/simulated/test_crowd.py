"""A table with many guests plays, and rolls on the clock."""

from collections import deque
from collections.abc import Sequence

import pytest
from msgspec.structs import replace

from consensus.crypto.signing import Domain, key_id, sign_envelope
from consensus.encoding import digest, encode
from node.game.craps.bets import CrapsBet
from node.game.operations import Operation, PlaceBet, Ready, Sit
from node.game.params import KB_PER_MINUTE_MAX
from node.replica.execution import MEMBER_OPERATIONS_MAX
from node.replica.genesis import Join
from node.replica.membership import Admit
from node.replica.mempool import sign_action
from node.runtime.runtime import PAID_BETS_KEPT, ROLLS_KEPT, keep_rolls
from node.settings.table_rules import parse_params
from node.storage.keystore import Keys
from node.storage.table_file import member_of
from tests.harness.craps_cluster import CrapsCluster

pytestmark = pytest.mark.extended

GUESTS = 1_000
PARAMS = replace(parse_params("craps", ["hall=1"])[0], kb_per_minute=KB_PER_MINUTE_MAX)
BETS = PlaceBet(0, CrapsBet.PASS, 0, 25), PlaceBet(0, CrapsBet.HORN, 12, 100)


class Crowd(CrapsCluster):
    """Two computers with the app's default rules, and `GUESTS` seated guests."""

    def __init__(self) -> None:
        super().__init__(2, seed=1, params=PARAMS)
        seeds = [digest("guest", number.to_bytes(2)) for number in range(GUESTS)]
        self.guests, self.seq = [*map(self._make_signer, seeds)], 0
        admissions = []
        for number, (seed, key) in enumerate(zip(seeds, self.guests, strict=True)):
            member = replace(member_of(Keys(seed), f"guest {number}"), identity=key.public_key)
            join = sign_envelope(key, Domain.JOIN, self.chain_id, encode(Join(member, guest=1)))
            admissions.append(Admit(join, PARAMS.buy_in, ()))
        for first in range(0, GUESTS, MEMBER_OPERATIONS_MAX):
            self.submit(0, *admissions[first : first + MEMBER_OPERATIONS_MAX])
            self.run_until(lambda: not self.replicas[0].pending)
        self.tap([Sit(0)])

    def tap(self, operations: Sequence[Operation]) -> None:
        """Send each operation for every guest at once through host 0, and expect no refusal."""
        height, membership = len(self.results), self.replicas[0].final.membership
        assert all(membership.slot_of(key_id(key.public_key)) for key in self.guests)
        for operation in operations:
            self.seq += 1
            envelopes = [
                sign_action(key, self.chain_id, 0, self.seq, [operation]).envelope
                for key in self.guests
            ]
            self.network.perform(0, self.replicas[0].forward(envelopes, self.network.clock(0)))
        self.run_until(lambda: min(self.replicas[0].final.game.seqs()[-GUESTS:]) == self.seq)
        actions = [action for result in self.results[height:] for action in result.actions]
        assert not any(receipt.code for *_, receipts in actions for receipt in receipts)

    def agrees(self) -> bool:
        return len({replica.final.root for replica in self.replicas}) == 1


def test_crowd_that_bets_all_at_once_is_paid_on_the_clock() -> None:
    table = Crowd()
    start_ms = table.network.now_ms
    table.tap([*BETS, Ready(0)])
    assert table.network.now_ms - start_ms < 5_000
    table.submit(0, Sit(0))  # This player is never ready, and the shooter never rolls.
    table.network.run(start_ms + PARAMS.betting_max_ms + 5_000)
    (roll,) = table.rolls
    assert len({bet.player for bet in roll.bets}) == GUESTS
    assert not roll.returned
    assert table.agrees()
    assert not table.network.counts.faults
    kept = deque([roll])
    keep_rolls(kept, [roll] * ROLLS_KEPT)
    assert len(kept) == PAID_BETS_KEPT // len(roll.bets)
    keep_rolls(kept, [replace(roll, bets=roll.bets * 200)] * 3)
    assert len(kept) == 1
