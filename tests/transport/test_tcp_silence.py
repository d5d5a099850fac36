"""How soon a TCP carrier notices a dead path, with a model of the kernel in simulated time."""

import math
import socket
import struct
from typing import Any, override

import pytest
import trio
from trio.testing import MockClock

from transport import stream_carrier
from transport.link import COUNT_BYTES
from transport.stream_carrier import StreamCarrier

RETRANSMITTED_AFTER_SECONDS = (0.204, 0.612)
PING, VOTE = bytes(COUNT_BYTES + 20), bytes(200)


class DeadSocket(trio.socket.SocketType):
    """A Linux socket whose peer acknowledges nothing."""

    type = socket.SOCK_STREAM
    sent_at = math.inf

    @override
    def fileno(self) -> int:
        return -1

    @override
    def setsockopt(self, *_: Any, **__: Any) -> None:
        pass

    @override
    def getsockopt(self, *_: Any, **__: Any) -> Any:
        waited = trio.current_time() - self.sent_at
        retransmits = sum(waited >= seconds for seconds in RETRANSMITTED_AFTER_SECONDS)
        return struct.pack("=2xB21xI132x", retransmits, waited >= 0)


async def seconds_to_notice(*writes: tuple[float, bytes]) -> float:
    """Make each (delay, record) write, and return the time from the first until two tasks know."""
    dead = DeadSocket()
    carrier = StreamCarrier(trio.SocketStream(dead), "peer")
    with trio.fail_after(60):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(carrier.wait_unresponsive)
            nursery.start_soon(carrier.wait_unresponsive)
            for delay, record in writes:
                await trio.sleep(delay)
                dead.sent_at = min(dead.sent_at, trio.current_time())
                carrier.send_nowait([record])
    return trio.current_time() - dead.sent_at


@pytest.fixture(autouse=True)
def _linux(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stream_carrier, "TCP_INFO", 11)


async def test_lost_frame_is_noticed_just_after_its_second_retransmission(
    autojump_clock: MockClock,
) -> None:
    for step in range(20):
        assert 0.612 <= await seconds_to_notice((5 + step / 20, VOTE)) < 0.7


async def test_lost_ping_is_noticed_at_the_next_tick(autojump_clock: MockClock) -> None:
    assert 0.612 <= await seconds_to_notice((5.001, PING)) < 1


async def test_frame_after_a_lost_ping_does_not_wait_for_the_tick(
    autojump_clock: MockClock,
) -> None:
    assert await seconds_to_notice((5.001, PING), (0.7, VOTE)) == pytest.approx(0.7)
