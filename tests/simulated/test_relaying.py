"""Guests' actions are relayed in batches, which cost the relaying node nothing (PROTOCOL 8)."""

from collections import Counter

import pytest

from consensus.crypto.signing import Signer
from consensus.protocol.messages import FrameType, gossiped_actions, guest_batches
from netsim.model.distributions import DurationDistribution
from netsim.model.network_model import Links
from node.game.operations import Rebuy
from node.game.params import GameParams
from node.replica import inclusion, rebroadcast
from node.replica.mempool import sign_action
from tests.harness.craps_cluster import CrapsCluster

pytestmark = [pytest.mark.simulation, pytest.mark.slow]

CHEATER, PHONES = 3, 40
LAN = Links(latency=DurationDistribution("uniform(1ms,4ms)"), stream=True)


class Party(CrapsCluster):
    """Four validators, of which one cheats, and `PHONES` guests."""

    def __init__(self) -> None:
        super().__init__(4, seed=1, links=LAN, params=GameParams(), damaged=[CHEATER])
        keys, admissions = zip(*map(self.invent_phone, range(PHONES)), strict=True)
        self.phones: dict[int, Signer] = dict(enumerate(keys, 4))
        self.submit(0, *admissions)
        self.wait(1_000)

    def wait(self, ms: int) -> None:
        self.network.run(self.network.now_ms + ms)

    def taps(self, seq: int) -> list[bytes]:
        """Return an action with the number `seq` from each phone."""
        return [
            sign_action(key, self.chain_id, slot, seq, [Rebuy()]).envelope
            for slot, key in self.phones.items()
        ]

    def show(self, host: int, envelopes: list[bytes], copies: int = 1) -> None:
        """Let the cheater send actions to a host."""
        for data in guest_batches(envelopes) * copies:
            self.network.transmit(CHEATER, host, data)


@pytest.mark.parametrize("junk", ["forged", "duplicate", "far-ahead"])
def test_tap_reaches_a_node_while_a_cheaters_useless_actions_wait(junk: str) -> None:
    table = Party()
    envelopes = table.taps(99 if junk == "far-ahead" else 2)
    if junk == "forged":
        envelopes = [envelope[:-8] + bytes(8) for envelope in envelopes]
    table.show(1, envelopes, copies=1_000)
    table.wait(100)
    table.network.should_drop = lambda _from, _to, data: data[0] != FrameType.GUEST_BATCH
    receiver, (tap, *_) = table.replicas[1], table.taps(1)
    table.network.perform(0, table.replicas[0].forward([tap], table.network.clock(0)))
    table.wait(30)
    assert receiver._mempool.has(4, 1)
    assert list(receiver.budget.relayed) == [CHEATER]


def test_backlog_is_relayed_at_the_pace_of_one_block_in_each_period(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    table = Party()
    taps, network, relayed = table.taps(1), table.network, Counter[int]()
    monkeypatch.setattr(inclusion, "GUESTS_PART_BYTES", 10 * len(taps[0]))
    monkeypatch.setattr(rebroadcast, "RESEND_DELTAS", 1_000)

    def count_and_drop(sender: int, to: int, data: bytes) -> bool:
        if (sender, to) == (0, 1) and data[0] == FrameType.GUEST_BATCH:
            relayed[network.now_ms] += len(gossiped_actions(data))
        return True

    table.show(0, taps)
    network.should_drop = count_and_drop
    table.wait(3_000)
    assert list(relayed.values()) == [10] * 4
