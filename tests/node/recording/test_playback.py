"""PROTOCOL 9: a replica answers the same to the same inputs, so a recording is the whole evening."""

import pytest

from consensus.encoding import decode_as
from consensus.protocol.effects import EpochKeysLogged, Persist, SharesLogged
from consensus.vss.dealing import split
from netsim.cluster.craps_cluster import CrapsCluster
from netsim.cluster.event_loop import Network
from netsim.scenario.resolve import resolve
from netsim.scenario.schema import load_scenario
from netsim.tiers.core import CoreTierRun
from tests.node.recording.harness import Evening

SCENARIOS = {"churn": 12, "crashes": 25, "flood": 4, "squall": 10, "wipes": 12}
"""Restarts, lost folders, newcomers, epochs, cheats; with so many virtual seconds of each."""


@pytest.mark.parametrize("name", SCENARIOS)
def test_an_evening_is_played_again_to_the_byte(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    evening = Evening(monkeypatch)
    run = CoreTierRun(resolve(load_scenario(name), 5), 5, record=evening.keep)
    run.advance(SCENARIOS[name] * 1_000)
    assert run.violation is None
    assert sum(map(len, evening.did.values())) > 1_000
    for host in run.game.honest:
        assert evening.replay(host) == evening.did[host]


def test_a_recording_holds_no_key_and_no_share_of_dice_to_come(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    evening = Evening(monkeypatch)
    secrets: list[bytes] = []
    shares: list[bytes] = []
    perform = Network.perform

    def note(network: Network, host: int, effects: list[object]) -> None:
        for effect in effects:
            for record in effect.records if isinstance(effect, Persist) else ():
                if isinstance(record, EpochKeysLogged):
                    secrets.extend((record.vote_seed, record.box_secret))
                elif isinstance(record, SharesLogged):
                    _, dealt, _ = decode_as(record.shares, tuple[bytes, bytes, bytes])
                    shares.extend(split(dealt))
        perform(network, host, effects)

    monkeypatch.setattr(Network, "perform", note)
    table = CrapsCluster(4, seed=1, signatures="ed25519", begin=False)
    table.keep = evening.keep
    table.begin()
    table.play(3, limit_ms=300_000)
    table.change_vote(3, 0)  # an epoch with new keys
    for host in (0, 1):  # from a journal with secrets
        table.network.crash(host)
        table.network.boot(host)
    table.play(6, limit_ms=300_000)
    written = b"".join(map(b"".join, evening.entries.values()))
    assert len(secrets) >= 8
    assert [secret for secret in (*secrets, *table._boxes) if secret in written] == []
    shown = [share for share in shares if share in written]
    assert 0 < len(set(shown)) <= 4 * 4 * len(table.rolls) < len(set(shares)) // 4
    assert evening.replay(0) == evening.did[0]
