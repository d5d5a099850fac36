"""What tests of recordings share: a live evening beside the same one played again."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from hashlib import blake2b

import pytest

from consensus.encoding import decode_as, encode_array, encode_values
from consensus.protocol.effects import Persist
from netsim.cluster.event_loop import Network
from node.recording.entries import BareInput, Entry, Input, RunBegins, blind
from node.recording.playback import Playback
from node.recording.recorder import Plain
from node.recording.ring_buffer import Gap
from node.replica.effects import ReplicaEffect
from node.replica.replica import Setup


class Evening:
    """Everything that simulated hosts were told, and a hash over all that each of them did."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.entries: defaultdict[int, list[bytes]] = defaultdict(list)
        self.did: defaultdict[int, list[bytes]] = defaultdict(list)
        perform = Network.perform

        def watched(network: Network, host: int, effects: Sequence[object]) -> None:
            if host in self.entries:
                setup = getattr(network.hosts[host].node, "_untaped", None)
                self.did[host].append(trace(effects, setup))
            perform(network, host, effects)

        monkeypatch.setattr(Network, "perform", watched)

    def keep(self, host: int, entry: Plain) -> None:
        self.entries[host].append(encode_values(entry))

    def replay(self, host: int) -> list[bytes]:
        """Play all runs of a host again; return a hash for each input."""
        return [trace(effects) for _, _, effects in replayed(map(decoded, self.entries[host]))]


def decoded(data: bytes) -> Entry:
    """Return an entry of its bytes."""
    (entry,) = decode_as(encode_array((data,)), tuple[Entry | BareInput, ...])
    return entry.whole() if isinstance(entry, BareInput) else entry


def replayed(
    entries: Iterable[Entry | Gap],
) -> Iterator[tuple[Playback, Input, list[ReplicaEffect]]]:
    """Play runs again; yield each input and what it led to."""
    played: Playback | None = None
    for entry in entries:
        if isinstance(entry, RunBegins):
            played = Playback(entry)
            continue
        assert isinstance(entry, Input), entry
        assert played is not None
        yield played, entry, played.play(entry)


def trace(effects: Sequence[object], setup: Setup | None = None) -> bytes:
    """Return a hash over effects, without their secrets if there may be some."""
    shown = [
        Persist(tuple(blind(record, setup) for record in effect.records))
        if isinstance(effect, Persist) and setup is not None
        else effect
        for effect in effects
    ]
    return blake2b(repr(shown).encode(), digest_size=16).digest()
