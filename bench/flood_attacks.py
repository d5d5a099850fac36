"""The attacker of `bench.flood`: one process that has the QR code, seats and many addresses.

It takes a `Plan` as JSON in its argument, and floods until it is killed. It shares the cores with
the node, so it builds a request only once if it can, and
parses only enough to see that it is answered.
"""

import itertools
import random
import re
import socket
import struct
import sys
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import TypeAlias

import msgspec
import trio

from consensus.encoding import digest
from node.game.craps.bets import ALL_KEYS, CrapsBet
from node.game.operations import Leave, Operation, PlaceBet, Ready, Rebuy, Sit, TakeDown
from node.group.admission.credentials import pass_digest
from node.replica.genesis import Join
from node.replica.guest_budget import GUEST_ACTION_OPERATIONS_MAX, GUEST_ACTIONS_AHEAD_MAX
from node.replica.mempool import sign_action
from node.storage.keystore import Keys
from node.storage.table_file import member_of, sign_join
from node.web.api.routes import API, QUERY_CHARS_MAX
from node.web.http.channel import MESSAGE_BYTES_MAX
from node.web.http.proxy import CREDENTIALS_COOKIE
from node.web.http.server import BODY_BYTES_MAX
from node.web.static_files import read_static_files
from tests.harness import raw_socket as raw
from transport.base import parse_address
from transport.http import HEAD_BYTES_MAX

STRANGERS = 1_000
"""The addresses without a seat that take part in a flood of requests."""
HELD_CONNECTIONS = 4_000
"""The connections of a flood that only holds them. That is more than a party has room for."""
SEAT_CONNECTIONS_MAX = 5_000
"""The seats open two connections each, within this limit on the attacker's open files."""
HOLD_SECONDS = 10
RETRY_SECONDS = 0.1
SMALLEST: Sequence[Operation] = (Ready(0),)
BUSIEST: Sequence[Operation] = (
    Sit(0), PlaceBet(0, CrapsBet.FIELD, 0, 5), TakeDown(0, CrapsBet.FIELD, 0), Leave(0),
) * (GUEST_ACTION_OPERATIONS_MAX // 4)  # fmt: skip
LARGEST: Sequence[Operation] = (PlaceBet(0, CrapsBet.FIELD, 0, 2**32),) * 15
"""These bets are refused, but take nearly all the bytes that an action may have."""
OPERATIONS = {"small_actions": SMALLEST, "large_actions": LARGEST, "everything": LARGEST}
"""What the actions of a flood hold, unless that is `BUSIEST`."""
_LENGTH = re.compile(rb"content-length: (\d+)", re.IGNORECASE)
_ANSWER = re.compile(rb'"type":"(?:reply|error)"')
_REPLY = b'"type":"reply"'
_RESET_ON_CLOSE = struct.pack("ii", 1, 0)

Worker: TypeAlias = Callable[[], Awaitable[None]]


class Plan(msgspec.Struct, frozen=True):
    """One flood. `seqs` has the last sequence number of each of the attacker's seats."""

    flood: str
    server: str
    invite: str
    chain: str
    seqs: tuple[int, ...]
    strangers: int = STRANGERS


def invented_keys(number: int) -> Keys:
    """Return the keys of one of the attacker's phones. The first ones get the seats."""
    return Keys(digest("flood", number.to_bytes(4)))


def seat_address(number: int) -> str:
    """Return the IP address of one of the attacker's seats."""
    return f"127.2.{number // 250}.{1 + number % 250}"


def join_request(number: int, chain: bytes) -> bytes:
    """Return the signed join request of an invented phone."""
    keys = invented_keys(number)
    return sign_join(keys, chain, Join(member_of(keys, f"Flood {number}"), guest=1))


class Attacker:
    """Builds the workers of each flood. A worker repeats one thing on one connection."""

    def __init__(self, plan: Plan) -> None:
        """Sign the passes of the seats."""
        self._plan, self._chain = plan, bytes.fromhex(plan.chain)
        self._keys = [*map(invented_keys, range(len(plan.seqs)))]
        self._passes = [
            (keys.identity.public_key + keys.sign_link(pass_digest(plan.server))).hex()
            for keys in self._keys
        ]
        self._addresses = (
            f"127.3.{number // 250 % 250}.{1 + number % 250}" for number in itertools.count()
        )

    async def prove_seats(self) -> None:
        """Use each seat's pass once, so that the node knows its address."""
        for seat, seat_pass in enumerate(self._passes):
            await self._send(seat_address(seat), [self._request(f"{API}/app?pass={seat_pass}")])

    def small_actions(self) -> Iterator[Worker]:
        """Every seat sends the smallest actions, as many at a time as may wait."""
        return self._actions(SMALLEST)

    def large_actions(self) -> Iterator[Worker]:
        """Every seat sends the largest actions."""
        return self._actions(LARGEST)

    def released_actions(self) -> Iterator[Worker]:
        """Every seat stores actions behind a missing one. All send the missing ones together."""

        async def send(seat: int, seqs: Iterable[int]) -> None:
            await self._act(seat, [[self._action(seat, seq, BUSIEST) for seq in seqs]], until=b"")

        async def work() -> None:
            for done in itertools.count(0, GUEST_ACTIONS_AHEAD_MAX):
                async with trio.open_nursery() as storing:
                    for seat, seq in enumerate(self._plan.seqs):
                        last = seq + done + GUEST_ACTIONS_AHEAD_MAX
                        storing.start_soon(send, seat, range(seq + done + 2, last + 1))
                async with trio.open_nursery() as releasing:
                    for seat, seq in enumerate(self._plan.seqs):
                        ends = seq + done + 1, seq + done + GUEST_ACTIONS_AHEAD_MAX
                        releasing.start_soon(send, seat, ends)

        yield work

    def standing_bets(self) -> Iterator[Worker]:
        """Every seat keeps many different bets up. Strangers watch as these seats, and stall."""

        def actions(seat: int, last: int) -> Iterator[list[bytes]]:
            rng = random.Random(seat)
            for seq in itertools.count(last + 1):
                keys = rng.sample([*ALL_KEYS], GUEST_ACTION_OPERATIONS_MAX - 2)
                bets = [PlaceBet(0, *key, rng.choice((1, 5, 6))) for key in keys]
                yield [self._action(seat, seq, [Sit(0), Rebuy(), *bets])]

        async def watch(seat: int, source: str, query: str) -> None:
            # Each stalls at another state.
            await trio.sleep(random.Random(source).uniform(0, HOLD_SECONDS))
            key = self._keys[seat].identity.public_key.hex()
            await self._hold(source, self._opening(query, key))

        for seat, last in enumerate(self._plan.seqs):
            yield partial(self._act, seat, actions(seat, last))
        yield from (partial(watch, *client) for client in self._clients())

    def resent_actions(self) -> Iterator[Worker]:
        """Everybody repeats an action that is final, and gets its proof."""
        seqs = self._plan.seqs
        actions = [self._action(seat, seq + 1, BUSIEST) for seat, seq in enumerate(seqs)]
        return self._everybody_sends(lambda seat: [actions[seat]])

    def false_signatures(self) -> Iterator[Worker]:
        """Everybody sends actions, join requests and passes with false signatures."""
        false_join = _falsified(join_request(0, self._chain))
        join = raw.request("join", chain=self._plan.chain, envelope=false_join)
        seqs = self._plan.seqs
        actions = [_falsified(self._sign(seat, seq + 1, BUSIEST)) for seat, seq in enumerate(seqs)]
        yield from self._everybody_sends(
            lambda seat: [raw.request("action", envelope=actions[seat]), join]
        )
        for _ in range(self._plan.strangers // 4):
            # The node remembers signatures, so each pass is a new one.
            passes = (f"{self._passes[0][:64]}{n:016x}{self._passes[0][80:]}" for n in _NUMBERS)
            requests = (self._request(f"{API}/app?pass={false}") for false in passes)
            yield partial(self._send, next(self._addresses), requests)
            hellos = (msgspec.json.encode({"type": "hello", "pass": false}) for false in passes)
            batches = ([raw.frame(hello) + join] for hello in hellos)
            yield partial(self._converse, next(self._addresses), self._opening(""), batches)

    def joins(self) -> Iterator[Worker]:
        """Further phones ask for a seat with the invite, and withdraw."""
        ask = partial(raw.request, "join", chain=self._plan.chain, invite=self._plan.invite)
        for number in range(self._plan.strangers):
            envelope = join_request(len(self._keys) + number, self._chain)
            batches = itertools.cycle([[ask(envelope=envelope, withdraw=n == 2)] for n in range(3)])
            yield partial(self._converse, next(self._addresses), self._opening(""), batches)

    def reconnecting(self) -> Iterator[Worker]:
        """Everybody opens a live socket for another seat, reads the start, and hangs up."""

        async def work(source: str, query: str) -> None:
            for number in _NUMBERS:
                key = self._passes[number % len(self._passes)][:64]
                request = self._opening(query, key, raw.OFFERS_DEFLATE)
                with suppress(OSError), await self._connect(source) as connection:
                    await connection.send(request)
                    received = 0
                    while received < 2_000 and (data := await connection.recv(1 << 16)):
                        received += len(data)

        return (partial(work, source, query) for _, source, query in self._clients())

    def frames(self) -> Iterator[Worker]:
        """Everybody sends pings, empty fragments, hellos, or messages that inflate, unasked."""
        deflated = raw.FINAL | raw.DEFLATED | raw.TEXT
        numbers = b'{"type":"action","id":1,"x":[%b0]}' % (b"0," * (MESSAGE_BYTES_MAX // 2 - 50))
        kinds = (
            raw.frame(b"", raw.FINAL | raw.PING) * 5_000,
            raw.frame(b"", raw.TEXT) + raw.frame(b"", raw.CONTINUATION) * 5_000,
            raw.frame(b'{"type":"hello","invite":"%b"}' % self._plan.invite.encode()) * 1_000,
            raw.frame(raw.deflate(numbers), deflated) * 200,
            raw.frame(raw.deflate(bytes(30_000_000)), deflated),
        )
        for (_, source, query), data in zip(self._clients(), itertools.cycle(kinds)):
            yield partial(self._hold, source, self._opening(query, "", raw.OFFERS_DEFLATE) + data)

    def unread(self) -> Iterator[Worker]:
        """Connections ask for the live state, views and files, or send half a large request."""
        files = read_static_files()
        largest = max(files, key=lambda name: len(files[name]))
        clients = itertools.islice(itertools.cycle(self._clients()), self._held())
        for number, (_, source, query) in enumerate(clients):
            requests = (
                self._opening(query, f"{number:064x}"),
                self._request(f"{API}/table?{query}") * 8,
                self._request(f"/{largest}?{query}") * 8,
                self._request(f"{API}/operations?{query}", bytes(BODY_BYTES_MAX))[:-1],
                self._opening(query, query[5:69])
                + raw.request("seat_proof", chain=self._plan.chain, slot=1) * 200,
                self._opening(query) + raw.frame(bytes(MESSAGE_BYTES_MAX))[:-1],
            )
            yield partial(self._hold, source, requests[number % len(requests)])

    def views(self) -> Iterator[Worker]:
        """Everybody asks for the table, searches the players, and loads the failover frame."""
        paths = "table?", "players?search=o&offset=20", "players?", "failover-frame?", "app?"
        return self._everybody(lambda _: paths)

    def proofs(self) -> Iterator[Worker]:
        """Everybody asks for the proofs of seats and payouts, and for a stored roll."""
        ask = partial(raw.request, chain=self._plan.chain)
        yield from self._everybody_sends(
            lambda seat: [
                ask("seat_proof", slot=seat),
                ask("payout_proof", slot=seat, session=0, roll=1),
            ]
        )
        yield from itertools.islice(self._everybody(lambda _: ["rolls/1?"]), 0, None, 4)

    def reports(self) -> Iterator[Worker]:
        """Everybody asks for the report, or for the odds that take longest."""
        odds = [f"odds?bet={bet}" for bet in ("replay", "all", "fire", "doubles", "pass")]
        return self._everybody(lambda seat: odds if seat % 4 == 1 else ["report?"])

    def files(self) -> Iterator[Worker]:
        """Everybody loads the page's files without compression, and the QR code."""
        paths = [*read_static_files(), "guests.svg", f"guests.svg?invite={self._plan.invite}&"]
        for _, source, query in self._clients():
            requests = (self._request(f"/{path}?{query}") for path in itertools.cycle(paths))
            yield partial(self._send, source, requests)

    def malformed(self) -> Iterator[Worker]:
        """Everybody sends the requests that take longest to parse."""
        size = HEAD_BYTES_MAX - 1_000
        for _, source, query in self._clients():
            target = f"{API}/players?{query}"
            requests = (
                self._request(target + "&a" * (QUERY_CHARS_MAX // 2 - 200)),
                self._request(target, headers=f"Connection: {'a,' * (size // 2)}\r\n"),
                self._request(f"{API}/rolls/{'%31' * (size // 3)}?{query}"),
                self._request(f"{API}/operations?{query}", bytes(BODY_BYTES_MAX)),
                self._request(target, headers="a:\r\n" * (size // 4)),
            )
            yield partial(self._send, source, itertools.cycle(requests))

    def connections(self) -> Iterator[Worker]:
        """New addresses and those of the seats connect, and again as soon as they are evicted."""

        async def work(number: int) -> None:
            while True:
                own = seat_address(number % len(self._keys))
                with suppress(OSError):
                    source = next(self._addresses) if number % 4 else own
                    with await self._connect(source) as connection:
                        await connection.recv(1)

        return (partial(work, number) for number in range(self._held()))

    def everything(self) -> Iterator[Worker]:
        """The large actions, and a part of each flood that sends no actions."""
        yield from self.large_actions()
        step = 4 if len(self._keys) <= STRANGERS else 9  # A process may open only so many files.
        for name, flood in FLOODS.items():
            if name != "everything" and not name.endswith(("_actions", "_bets")):
                yield from itertools.islice(flood(self), 0, None, step)

    def _held(self) -> int:
        return HELD_CONNECTIONS * self._plan.strangers // STRANGERS

    def _clients(self) -> Iterator[tuple[int, str, str]]:
        """Yield a seat to ask about, an address and a query: for each seat, and for strangers."""
        for seat, seat_pass in ([*enumerate(self._passes)] * 2)[:SEAT_CONNECTIONS_MAX]:
            yield seat, seat_address(seat), f"pass={seat_pass}"
        for number in range(self._plan.strangers):
            yield number % len(self._keys), next(self._addresses), ""

    def _everybody(self, asks: Callable[[int], Iterable[str]]) -> Iterator[Worker]:
        for seat, source, query in self._clients():
            requests = [self._request(f"{API}/{path}&{query}") for path in asks(seat)]
            yield partial(self._send, source, itertools.cycle(requests))

    def _everybody_sends(self, asks: Callable[[int], Sequence[bytes]]) -> Iterator[Worker]:
        for seat, source, query in self._clients():
            batches = itertools.repeat([*asks(seat)] * 4)
            yield partial(self._converse, source, self._opening(query), batches)

    def _actions(self, operations: Sequence[Operation]) -> Iterator[Worker]:
        def batches(seat: int, last: int) -> Iterator[list[bytes]]:
            for first in itertools.count(last + 1, GUEST_ACTIONS_AHEAD_MAX):
                seqs = range(first, first + GUEST_ACTIONS_AHEAD_MAX)
                yield [self._action(seat, seq, operations) for seq in seqs]

        for seat, last in enumerate(self._plan.seqs):
            yield partial(self._act, seat, batches(seat, last))

    async def _act(
        self, seat: int, batches: Iterable[Sequence[bytes]], until: bytes = _REPLY
    ) -> None:
        opening = self._opening(f"pass={self._passes[seat]}", self._passes[seat][:64])
        await self._converse(seat_address(seat), opening, batches, until)

    def _sign(self, seat: int, seq: int, operations: Sequence[Operation]) -> bytes:
        return sign_action(self._keys[seat].identity, self._chain, 0, seq, operations).envelope

    def _action(self, seat: int, seq: int, operations: Sequence[Operation]) -> bytes:
        return raw.request("action", envelope=self._sign(seat, seq, operations))

    def _opening(self, query: str, key: str = "", headers: str = "") -> bytes:
        hello = {"key": key, "pass": query.removeprefix("pass="), "invite": self._plan.invite}
        return raw.opening(self._plan.server, hello, headers)

    def _request(self, target: str, body: bytes = b"", headers: str = "") -> bytes:
        start = f"{'POST' if body else 'GET'} {target} HTTP/1.1\r\nHost: {self._plan.server}\r\n"
        code = f"Cookie: {CREDENTIALS_COOKIE}=invite={self._plan.invite}\r\n"
        head = f"{start}{code}Content-Length: {len(body)}\r\n{headers}\r\n"
        return head.encode() + body

    async def _connect(self, source: str, receive_bytes: int = 0) -> trio.socket.SocketType:
        connection = trio.socket.socket()
        try:
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
            if receive_bytes:
                connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, receive_bytes)
            await connection.bind((source, 0))
            await connection.connect(tuple(parse_address(self._plan.server)))
        except OSError:
            connection.close()
            await trio.sleep(RETRY_SECONDS)
            raise
        return connection

    async def _send(self, source: str, requests: Iterable[bytes]) -> None:
        """Send each HTTP request after the response to the last."""
        await self._converse(source, b"", ([request] for request in requests))

    async def _converse(
        self, source: str, opening: bytes, batches: Iterable[Sequence[bytes]], until: bytes = b""
    ) -> None:
        """Send each batch of requests after the answers to the last, until all have `until`.

        A connection is a live socket that starts with `opening`, or without one is for HTTP.
        """
        stream = None
        for batch in batches:
            while True:
                try:
                    start = b"" if stream else opening
                    stream = stream or trio.SocketStream(await self._connect(source))
                    await stream.send_all(start + b"".join(batch))
                    if opening:
                        response = await _read_answers(stream, len(batch))
                    else:
                        response = await _read_response(stream)
                except OSError, trio.BrokenResourceError:
                    if stream is not None:
                        stream.socket.close()
                    stream, response = None, b""
                if not until or response.count(until) >= len(batch):
                    break
                await trio.sleep(RETRY_SECONDS)
        if stream is not None:
            stream.socket.close()

    async def _hold(self, source: str, data: bytes) -> None:
        """Send `data` on a new connection every `HOLD_SECONDS`, and read nothing."""
        while True:
            with (
                trio.move_on_after(HOLD_SECONDS),
                suppress(OSError, trio.BrokenResourceError),
                await self._connect(source, receive_bytes=1) as connection,
            ):
                await trio.SocketStream(connection).send_all(data)
                await trio.sleep_forever()


_NUMBERS = itertools.count(1)
FLOODS: dict[str, Callable[[Attacker], Iterator[Worker]]] = {
    flood.__name__: flood
    for flood in (
        Attacker.released_actions, Attacker.small_actions, Attacker.large_actions,
        Attacker.resent_actions, Attacker.false_signatures, Attacker.joins,
        Attacker.reconnecting, Attacker.frames,
        Attacker.unread, Attacker.views, Attacker.proofs, Attacker.reports, Attacker.files,
        Attacker.malformed, Attacker.connections, Attacker.standing_bets, Attacker.everything,
    )
}  # fmt: skip


def _falsified(envelope: bytes) -> bytes:
    """Change a bit of the signature, such that only the whole verification shows it."""
    return envelope[:-20] + bytes([envelope[-20] ^ 1]) + envelope[-19:]


async def _read_answers(stream: trio.SocketStream, count: int) -> bytes:
    """Skip the pushed states, and return the `type` fields of the next `count` answers."""
    answers, rest = list[bytes](), b""
    while len(answers) < count:
        if not (data := await stream.receive_some()):
            raise trio.BrokenResourceError
        answers += _ANSWER.findall(rest + data)
        rest = (rest + data)[1 - len(_REPLY) :]
    return b"".join(answers)


async def _read_response(stream: trio.SocketStream) -> bytes:
    data = b""
    while more := await stream.receive_some():
        data += more
        head, ended, body = data.partition(b"\r\n\r\n")
        if ended and len(body) >= (int(length[1]) if (length := _LENGTH.search(head)) else 0):
            return data
    raise trio.BrokenResourceError


async def attack(plan: Plan) -> None:
    """Prepare a flood, print a line, and run it."""
    attacker = Attacker(plan)
    workers = [*FLOODS[plan.flood](attacker)]
    await attacker.prove_seats()
    print("flooding", flush=True)
    async with trio.open_nursery() as nursery:
        for worker in workers:
            nursery.start_soon(worker)


if __name__ == "__main__":
    trio.run(attack, msgspec.json.decode(sys.argv[1], type=Plan))
