"""A replica is deterministic, so its recording reproduces all its effects."""

import pytest

from consensus.encoding import decode_as
from consensus.protocol.effects import EpochKeysLogged, Persist, SharesLogged
from consensus.vss.dealing import split_digests
from netsim.scenario.resolve import resolve
from netsim.scenario.sources import load_scenario
from netsim.tiers.core.run import CoreTierRun
from tests.harness.craps_cluster import CrapsCluster
from tests.harness.scripted_network import ScriptedNetwork
from tests.node.recording.harness import RecordedCluster

pytestmark = pytest.mark.simulation

SCENARIOS = {
    "bluetooth-room": 20, "churn": 12, "crashes": 25, "flood": 4, "swarm-short": 10, "wipes": 12,
}  # fmt: skip
"""Virtual seconds to run each scenario. Together they cover restarts, wiped data directories,
joins, epoch changes, slow links and Byzantine nodes.
"""


@pytest.mark.slow
@pytest.mark.parametrize("name", SCENARIOS)
def test_replay_reproduces_every_effect_of_the_live_run(
    name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    recorded = RecordedCluster(monkeypatch)
    run = CoreTierRun(resolve(load_scenario(name), 5), 5, record=recorded.append)
    run.advance(SCENARIOS[name] * 1_000)
    assert run.violation is None
    assert sum(map(len, recorded.live_hashes.values())) > 1_000
    for host in run.cluster.honest:
        assert recorded.replay(host) == recorded.live_hashes[host]


@pytest.mark.slow
def test_recording_contains_no_private_keys_or_unrevealed_shares(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    recorded = RecordedCluster(monkeypatch)
    secrets: list[bytes] = []
    shares: list[bytes] = []
    perform = ScriptedNetwork.perform

    def collect_secrets(network: ScriptedNetwork, host: int, effects: list[object]) -> None:
        for effect in effects:
            for record in effect.records if isinstance(effect, Persist) else ():
                if isinstance(record, EpochKeysLogged):
                    secrets.extend((record.vote_seed, record.box_secret))
                elif isinstance(record, SharesLogged):
                    _, dealt, _ = decode_as(record.shares, tuple[bytes, bytes, bytes])
                    shares.extend(split_digests(dealt))
        perform(network, host, effects)

    monkeypatch.setattr(ScriptedNetwork, "perform", collect_secrets)
    table = CrapsCluster(4, seed=1, signatures="ed25519", begin=False)
    table.on_record = recorded.append
    table.begin()
    table.play(3, limit_ms=300_000)
    table.change_vote(3, 0)  # Start an epoch with new keys.
    for host in (0, 1):  # Restart from journals that contain secrets.
        table.network.crash(host)
        table.network.boot(host)
    table.play(6, limit_ms=300_000)
    written = b"".join(map(b"".join, recorded.entries.values()))
    assert len(secrets) >= 8
    assert [secret for secret in (*secrets, *table._box_seeds) if secret in written] == []
    recorded_shares = [share for share in shares if share in written]
    assert 0 < len(set(recorded_shares)) <= 4 * 4 * len(table.rolls) < len(set(shares)) // 4
    assert recorded.replay(0) == recorded.live_hashes[0]
