"""Members who have gone home cause no work for the nodes that still play (PROTOCOL 8)."""

from collections import Counter
from collections.abc import Callable

import pytest

from consensus.protocol.effects import Send
from consensus.protocol.validators import ValidatorIndex
from consensus.simplex.dissemination import STATUS_IDLE_MS
from consensus.simplex.peers import SILENT_ROUNDS_MAX, Peers
from netsim.model.host import Disk, SimulatedNode
from tests.harness.craps_cluster import CrapsCluster
from tests.harness.scripted_network import ScriptedNetwork


@pytest.mark.slow
def test_certificates_are_forwarded_only_to_followers_that_are_present() -> None:
    online, gone, never_connected = 4, 5, 6
    recipients: Counter[int | None] = Counter()

    def make_network(
        hosts: int,
        boot: Callable[[int, Disk], SimulatedNode],
        observe: Callable[[int, object], None],
    ) -> ScriptedNetwork:
        def count_frame(host: int, effect: object) -> None:
            if isinstance(effect, Send) and host < online:
                recipients[effect.to] += 1
            observe(host, effect)

        return ScriptedNetwork(1, hosts, boot, observe=count_frame)

    table = CrapsCluster(4, seed=1, newcomers=3, make_network=make_network)
    table.join(online)
    table.join(gone)
    for validator in table.validator_slots:
        table.submit_and_wait(validator, table.admission_of(never_connected))
    assert len(table.replicas[0].final.membership.members) == 7
    table.network.crash(gone)
    table.network.run(table.network.now_ms + (SILENT_ROUNDS_MAX + 2) * STATUS_IDLE_MS)
    recipients.clear()
    while not table.rolls:
        table.play_turn(400, players=range(4))
    assert recipients[online] > 0
    assert recipients[gone] == recipients[never_connected] == 0


def test_requests_rotate_only_among_validators_and_present_followers() -> None:
    """Each request to an absent member would cost a timeout, which doubles in block sync."""
    peers = Peers(104, 4, ValidatorIndex(1))
    peers.mark_present(peers[50])
    assert [peers.next_round_robin() for _ in range(8)] == [2, 3, 50, 0] * 2


def test_each_round_of_requests_has_all_validators_but_only_one_follower() -> None:
    """Followers may all lack a block that a cheater has shown only to some validators."""
    peers = Peers(104, 4, ValidatorIndex(1))
    for follower in (50, 51, 52):
        peers.mark_present(peers[follower])
    assert [peers.next_round_robin() for _ in range(12)] == [2, 3, 50, 0, 2, 3, 51, 0, 2, 3, 52, 0]
