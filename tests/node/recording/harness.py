"""Helpers for comparing a live simulated run with the replay of its recording."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from hashlib import blake2b

import pytest

from consensus.encoding import decode_as, encode_array, encode_values
from consensus.protocol.effects import Persist
from netsim.cluster.event_loop import Network
from node.recording.entries import BareInput, Entry, Input, RunStart, redact_secrets
from node.recording.playback import Playback
from node.recording.recorder import EntryValues
from node.recording.ring_buffer import Gap
from node.replica.effects import ReplicaEffect
from node.replica.replica import Setup


class RecordedCluster:
    """Captures each simulated host's recorded entries and a hash of each step's live effects."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.entries: defaultdict[int, list[bytes]] = defaultdict(list)
        self.live_hashes: defaultdict[int, list[bytes]] = defaultdict(list)
        perform = Network.perform

        def perform_and_hash(network: Network, host: int, effects: Sequence[object]) -> None:
            if host in self.entries:
                setup = getattr(network.hosts[host].node, "_untaped", None)
                self.live_hashes[host].append(hash_effects(effects, setup))
            perform(network, host, effects)

        monkeypatch.setattr(Network, "perform", perform_and_hash)

    def append(self, host: int, entry: EntryValues) -> None:
        self.entries[host].append(encode_values(entry))

    def replay(self, host: int) -> list[bytes]:
        """Replay all runs of a host and return the hash of each input's effects."""
        return [
            hash_effects(effects)
            for _, _, effects in replay_inputs(map(decode_entry, self.entries[host]))
        ]


def decode_entry(data: bytes) -> Entry:
    """Decode one encoded entry."""
    (entry,) = decode_as(encode_array((data,)), tuple[Entry | BareInput, ...])
    return entry.to_input() if isinstance(entry, BareInput) else entry


def replay_inputs(
    entries: Iterable[Entry | Gap],
) -> Iterator[tuple[Playback, Input, list[ReplicaEffect]]]:
    """Replay recorded runs, yielding the playback, each input and its effects."""
    playback: Playback | None = None
    for entry in entries:
        if isinstance(entry, RunStart):
            playback = Playback(entry)
            continue
        assert isinstance(entry, Input), entry
        assert playback is not None
        yield playback, entry, playback.play(entry)


def hash_effects(effects: Sequence[object], setup: Setup | None = None) -> bytes:
    """Return a hash of `effects`. If `setup` is given, secrets are redacted first."""
    redacted = [
        Persist(tuple(redact_secrets(record, setup) for record in effect.records))
        if isinstance(effect, Persist) and setup is not None
        else effect
        for effect in effects
    ]
    return blake2b(repr(redacted).encode(), digest_size=16).digest()
