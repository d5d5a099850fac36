"""An etcd cluster and its clients for `bench.commit`. Each client overwrites a key of its own.

etcd runs with its defaults, so it syncs a put before it answers. The clients share the cores with
it. To take little of them, they write the few gRPC frames that they need without a library.
"""

import http.client
import itertools
import json
import socket
import struct
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any

from bench.clients import Clients, Done
from bench.measures import cpu_seconds
from bench.processes import free_ports
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.harness.servers import LOOPBACK, Server, running_server
from transport.base import Address

VALUE = bytes(16)
"""Approximately the size of an encoded bet."""
BATCH_PUTS_MAX = 512
"""The most puts in a batch, which must fit into one HTTP/2 frame of 16 KiB."""

# HTTP/2 (RFC 9113): frame types, flags, and the start of a connection.
DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
END_STREAM, ACK, END_HEADERS = 1, 1, 4
FRAME_HEADER_BYTES = 9
PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
WINDOW_BYTES = 1 << 30
"""How much etcd may send on a connection. The answers of a run take far less."""
# HPACK (RFC 7541). The first request names the path, authority, content type and `te`, and later
# requests refer to those four table entries.
FIRST_HEADERS = b"\x83\x86\x44%c%b\x41\x01x\x5f\x10application/grpc\x40\x02te\x08trailers"
LATER_HEADERS = b"\x83\x86\xc1\xc0\xbf\xbe"


@contextmanager
def running_cluster(nodes: int, folder: Path) -> Iterator[list[Server]]:
    """Start a cluster on loopback, and yield its members with the leader first."""
    ports = free_ports(2 * nodes)
    urls = [f"http://{LOOPBACK}:{port}" for port in ports]
    client_urls, peer_urls = urls[:nodes], urls[nodes:]
    cluster = ",".join(f"{i}={url}" for i, url in enumerate(peer_urls))
    with ExitStack() as stack:
        members = []
        for i, (client_url, peer_url) in enumerate(zip(client_urls, peer_urls, strict=True)):
            (directory := folder / str(i)).mkdir()
            command = [
                "etcd",
                f"--name={i}",
                f"--initial-cluster={cluster}",
                f"--listen-client-urls={client_url}",
                f"--advertise-client-urls={client_url}",
                f"--listen-peer-urls={peer_url}",
                f"--initial-advertise-peer-urls={peer_url}",
                f"--max-txn-ops={BATCH_PUTS_MAX}",
                "--logger=zap",
                "--log-level=error",
            ]
            address = Address(LOOPBACK, ports[i])
            members.append(
                stack.enter_context(running_server(command, str(directory), address, client_url))
            )
        yield sorted(members, key=_is_leader, reverse=True)


def _call(member: Server, path: str, **request: str) -> Any:
    """Call etcd's JSON API. A member answers only once it has joined its cluster."""
    host, port = member.address
    with closing(http.client.HTTPConnection(host, port, timeout=TIMEOUT_SECONDS)) as link:
        link.request("POST", f"/v3/{path}", json.dumps(request))
        response = link.getresponse()
        assert response.status == http.client.OK, response.read()
        return json.load(response)


def _is_leader(member: Server) -> bool:
    status = _call(member, "maintenance/status")
    return bool(status["leader"] == status["header"]["member_id"])


def _count_stored_puts(member: Server) -> int:
    """Return the number of puts that `member` has applied. A key's version counts its puts."""
    zero_byte = "AA=="  # As both ends of a range, it selects all keys.
    keys = _call(member, "kv/range", key=zero_byte, range_end=zero_byte).get("kvs", [])
    return sum(int(key["version"]) for key in keys)


def _frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    return len(payload).to_bytes(3) + struct.pack(">BBI", kind, flags, stream) + payload


def _field(number: int, value: bytes) -> bytes:
    """Encode a Protocol Buffers field of fewer than 128 bytes."""
    return bytes((number << 3 | 2, len(value))) + value


class Connection:
    """A gRPC connection that sends each put by itself, or `batch_size` puts in one transaction."""

    def __init__(self, link: socket.socket, batch_size: int | None) -> None:
        self._link = link
        self._is_batched = batch_size is not None
        self._batch_size = min(batch_size or 1, BATCH_PUTS_MAX)
        path = b"/etcdserverpb.KV/" + (b"Txn" if self._is_batched else b"Put")
        self._headers = FIRST_HEADERS % (len(path), path)
        self._streams = itertools.count(1, 2)
        self._unsent: list[tuple[bytes, Done]] = []
        self._in_flight: dict[int, list[Done]] = {}
        self._succeeded: set[int] = set()
        self._received = bytearray()
        self.acknowledged = 0
        link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        window = _frame(WINDOW_UPDATE, 0, 0, WINDOW_BYTES.to_bytes(4))
        link.sendall(PREFACE + _frame(SETTINGS, 0, 0) + window)

    def encode_put(self, key: bytes) -> bytes:
        """Return a `PutRequest`, or for batches an element of `TxnRequest.success` with one."""
        put = _field(1, key) + _field(2, VALUE)
        return _field(2, _field(2, put)) if self._is_batched else put

    def submit(self, put: bytes, done: Done) -> None:
        """Queue a result of `encode_put` for the next `exchange`."""
        self._unsent.append((put, done))

    def is_busy(self) -> bool:
        """Return True if a put has no answer yet."""
        return bool(self._unsent or self._in_flight)

    def exchange(self) -> None:
        """Send the queued puts, wait for data from etcd, and report the puts that it completes."""
        unsent, self._unsent, size = self._unsent, [], self._batch_size
        batches = (unsent[start : start + size] for start in range(0, len(unsent), size))
        self._link.sendall(b"".join(map(self._start_request, batches)))
        data = self._link.recv(1 << 20)
        assert data, "etcd closed the connection"
        received = self._received
        received += data
        while len(received) >= (end := FRAME_HEADER_BYTES + int.from_bytes(received[:3])):
            kind, flags, stream = struct.unpack_from(">BBI", received, 3)
            self._on_frame(kind, flags, stream, bytes(received[FRAME_HEADER_BYTES:end]))
            del received[:end]

    def _start_request(self, batch: Sequence[tuple[bytes, Done]]) -> bytes:
        stream = next(self._streams)
        self._in_flight[stream] = [done for _, done in batch]
        headers, self._headers = self._headers, LATER_HEADERS
        message = b"".join(put for put, _ in batch)
        body = struct.pack(">BI", 0, len(message)) + message
        return _frame(HEADERS, END_HEADERS, stream, headers) + _frame(
            DATA, END_STREAM, stream, body
        )

    def _on_frame(self, kind: int, flags: int, stream: int, payload: bytes) -> None:
        assert kind not in {RST_STREAM, GOAWAY}, f"etcd sent frame type {kind}: {payload!r}"
        if kind == DATA:  # An error has only headers.
            self._succeeded.add(stream)
        elif kind == HEADERS and flags & END_STREAM:
            has_succeeded = stream in self._succeeded
            self._succeeded.discard(stream)
            for done in self._in_flight.pop(stream):
                self.acknowledged += has_succeeded
                done(has_succeeded)
        elif kind in {SETTINGS, PING} and not flags & ACK:
            self._link.sendall(_frame(kind, ACK, 0, payload if kind == PING else b""))


def run_clients(
    members: Sequence[Server], count: int, batch_size: int | None, warm_s: float, seconds: float
) -> dict[str, object]:
    """Run `count` clients at the leader. Return their results, and the CPU time of all processes.

    Raises:
        SystemExit: A member has not stored exactly the puts that were acknowledged.
    """

    def cpu_so_far() -> float:
        return time.process_time() + sum(cpu_seconds(member.process.pid) for member in members)

    with socket.create_connection(members[0].address, TIMEOUT_SECONDS) as link:
        connection = Connection(link, batch_size)
        puts = (connection.encode_put(client.to_bytes(4)) for client in range(count))
        clients = Clients(connection.submit, [itertools.repeat(put) for put in puts])
        cpu_s = clients.run_blocking(connection.exchange, cpu_so_far, warm_s, seconds)
        while connection.is_busy():
            connection.exchange()
    stored = [_count_stored_puts(member) for member in members]
    if {*stored} != {connection.acknowledged}:
        raise SystemExit(f"etcd acknowledged {connection.acknowledged} puts, but stored {stored}")
    return {**clients.results(), "cpu_s": cpu_s}
