"""The simulated broker delivers in order and on time, and shows each fault that it promises."""

from random import Random

import pytest
import trio
from trio.testing import MockClock

from netsim.model.broker import BrokerConditions, SimulatedBroker, SimulatedSession
from netsim.model.distributions import DurationDistribution
from transport.broker.session import BrokerError


async def receive_all(session: SimulatedSession) -> list[bytes]:
    payloads = []
    with trio.move_on_after(60):
        while True:
            payloads.append((await session.receive())[1])
    return payloads


async def test_message_reaches_subscribers_of_its_topic_after_two_delays(
    autojump_clock: MockClock,
) -> None:
    broker = SimulatedBroker(Random(1), BrokerConditions(latency=DurationDistribution("50ms")))
    async with broker.connect() as sender, broker.connect() as receiver:
        await receiver.subscribe("a")
        sent_at = trio.current_time()
        sender.publish("b", b"other")
        sender.publish("a", b"ours")
        assert await receiver.receive() == ("a", b"ours")
        assert trio.current_time() - sent_at == pytest.approx(0.1)
        assert await receive_all(sender) == []


async def test_messages_over_the_rate_limit_are_dropped_and_the_rest_keep_their_order(
    autojump_clock: MockClock,
) -> None:
    conditions = BrokerConditions(latency=DurationDistribution("exp(20ms)"), rate=25)
    broker = SimulatedBroker(Random(1), conditions)
    async with broker.connect() as session:
        await session.subscribe("a")
        for _ in range(2):
            for number in range(30):
                session.publish("a", bytes([number]))
            assert await receive_all(session) == [bytes([number]) for number in range(25)]
    assert broker.rate_drops == 10


async def test_lost_and_corrupted_messages_match_the_counters(autojump_clock: MockClock) -> None:
    broker = SimulatedBroker(Random(1), BrokerConditions(loss=0.2, corruption=0.2))
    async with broker.connect() as session:
        await session.subscribe("a")
        for _ in range(100):
            session.publish("a", b"intact")
        payloads = await receive_all(session)
    assert 100 - len(payloads) == broker.drops > 0
    assert len(payloads) - payloads.count(b"intact") == broker.corruptions > 0


async def test_stopped_broker_closes_and_refuses_connections(autojump_clock: MockClock) -> None:
    broker = SimulatedBroker(Random(1), BrokerConditions())
    async with broker.connect() as session:
        broker.stop()
        with pytest.raises(BrokerError, match="closed"):
            await session.receive()
    with pytest.raises(BrokerError, match="refused"):
        async with broker.connect():
            pass


async def test_silent_connection_stays_silent_after_the_broker_returns(
    autojump_clock: MockClock,
) -> None:
    broker = SimulatedBroker(Random(1), BrokerConditions())
    async with broker.connect() as old:
        await old.subscribe("a")
        broker.stop(silent=True)
        broker.start()
        async with broker.connect() as new:
            await new.subscribe("a")
            old.publish("a", b"old")
            new.publish("a", b"new")
            assert (await receive_all(old), await receive_all(new)) == ([], [b"new"])
