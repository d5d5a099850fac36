"""The transfer of checkpoints inside presences (PROTOCOL 15.6)."""

from dataclasses import dataclass, field

from node.group.presence import CHUNK_BYTES, Chunk, Fetch, Presence
from node.storage.table_file import CHECKPOINT_BYTES_MAX


@dataclass(slots=True)
class _Download:
    id: bytes
    data: bytearray = field(default_factory=bytearray)
    is_done: bool = False

    @property
    def request(self) -> Fetch:
        return Fetch(self.id, len(self.data))


class Downloads:
    """Fetches at most one checkpoint from each peer at a time."""

    def __init__(self) -> None:
        """Start without downloads."""
        self._by_peer: dict[bytes, _Download] = {}

    def fetch(self, presence: Presence, wanted: bytes) -> bytes | None:
        """Advance the download of the checkpoint `wanted` from the sender of `presence`.

        Returns it once it is complete, and None before and afterwards. One that exceeds
        `CHECKPOINT_BYTES_MAX` is cut short, and thus invalid.
        """
        peer = presence.sender.identity
        download = self._by_peer.get(peer)
        if download is None or download.id != wanted:
            download = self._by_peer[peer] = _Download(wanted)
        for chunk in presence.chunk:
            if chunk.request == download.request and not download.is_done:
                download.data += chunk.data
                if len(chunk.data) < CHUNK_BYTES or len(download.data) >= CHECKPOINT_BYTES_MAX:
                    self._by_peer[peer] = _Download(wanted, is_done=True)
                    return bytes(download.data)
        return None

    def request(self, peer: bytes) -> tuple[Fetch, ...]:
        """Return the value of `Presence.fetch` for the peer with this identity key."""
        download = self._by_peer.get(peer)
        return () if download is None or download.is_done else (download.request,)

    def clear(self) -> None:
        """Abandon all downloads."""
        self._by_peer.clear()


def chunk_for(presence: Presence, offered: bytes, data: bytes) -> tuple[Chunk, ...]:
    """Return the reply to `presence.fetch`, if it asks for `data`, whose id is `offered`."""
    requests = (request for request in presence.fetch if request.id == offered)
    return tuple(Chunk(r, data[r.offset : r.offset + CHUNK_BYTES]) for r in requests)
