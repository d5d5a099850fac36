"""Targets: the layers below frames, which are Noise records and Bluetooth chunks."""

from collections.abc import Iterator
from contextlib import suppress
from typing import NamedTuple

import trio
from trio.testing import memory_stream_pair

from tests.fuzz.target import Sandbox, Target
from tests.transport.links import A, B, LinkEnd, credentials
from transport.base import LinkClosed
from transport.ble.chunking import ChunkProtocol
from transport.framing import join_frames
from transport.link import COUNT_BYTES
from transport.stream_carrier import StreamCarrier

CHUNK_BYTES = 20


class LinkBytes(NamedTuple):
    """Bytes before the handshake, the plaintext of valid records, and bytes after them."""

    before: bytes
    plaintexts: list[bytes]
    after: bytes


def _record_seeds() -> Iterator[LinkBytes]:
    stream = join_frames([b"one", b"", bytes(40)])
    yield LinkBytes(b"", [stream[:2], stream[2:20], stream[20:]], join_frames([bytes(20)]))


def _feed_records(attack: LinkBytes, sandbox: Sandbox) -> bool:
    frames: list[bytes] = []

    async def read(stream: trio.abc.Stream) -> None:
        node = LinkEnd(credentials(A))
        await node.open(StreamCarrier(stream, "attacker"), initiator=False)
        with suppress(LinkClosed):
            while node.link is not None:
                frames.extend(await node.link.receive())

    async def main() -> None:
        (ours, theirs), attacker = memory_stream_pair(), LinkEnd(credentials(B))
        async with trio.open_nursery() as nursery, ours:
            nursery.start_soon(read, theirs)
            await ours.send_all(attack.before)
            await attacker.open(StreamCarrier(ours, "node"), initiator=True)
            if attacker.link is not None:
                encrypt = attacker.link._sending.encrypt
                records = ([encrypt(b"", bytes(COUNT_BYTES) + data)] for data in attack.plaintexts)
                with suppress(trio.BrokenResourceError):
                    for data in (*map(join_frames, records), attack.after):
                        await ours.send_all(data)
                        await trio.sleep(0.01)

    sandbox.run_async(main)
    return bool(frames)


def _chunk_seeds() -> Iterator[list[bytes]]:
    peer = ChunkProtocol(CHUNK_BYTES)
    peer.write(bytes(50))
    peer.finish()
    yield peer.chunks_to_send()


def _feed_chunks(chunks: list[bytes], _sandbox: Sandbox) -> bool:
    node, received = ChunkProtocol(CHUNK_BYTES), b""
    node.write(bytes(1_000))
    for chunk in chunks:
        assert all(len(sent) <= CHUNK_BYTES for sent in node.chunks_to_send())
        try:
            node.receive(chunk)
        except ValueError:
            return False
        received += node.read()
    return bool(received)


LINK_RECORDS = Target(LinkBytes, _record_seeds, _feed_records)
BLE_CHUNKS = Target(list[bytes], _chunk_seeds, _feed_chunks)
