"""The relays of one node-tier table: simulated brokers, configured and faulted by a scenario."""

import random
from collections.abc import Sequence
from dataclasses import replace

import trio

from netsim.model.broker import BrokerConditions, Publication, SimulatedBrokers
from netsim.model.distributions import US_PER_S
from netsim.scenario import schema as s
from node.storage.internet import InternetSettings


class Relays:
    """Connects a table's nodes to simulated brokers. Does nothing if the scenario has none."""

    def __init__(self, section: s.RelaysSection, rng: random.Random) -> None:
        """Create the brokers and the table's rendezvous secret."""
        self._normal = BrokerConditions(latency=section.latency, rate=section.rate)
        self.brokers = SimulatedBrokers(section.count, rng, self._normal)
        settings = InternetSettings(
            relays=self.brokers.addresses,
            stun=(),
            site="",
            secret=rng.randbytes(16),
            relay_only=int(section.only),
        )
        self.internet = settings if self.brokers else None
        """The settings with which a node uses the brokers."""

    async def inject(self, fault: s.RelayFault) -> None:
        """Inject a fault, and undo it at its end."""
        broker, seconds = self.brokers[fault.relay], fault.duration.mean_us / US_PER_S
        match fault:
            case s.DegradedRelay():
                degraded = broker.conditions = replace(
                    self._normal,
                    latency=fault.latency or self._normal.latency,
                    loss=fault.loss,
                    corruption=fault.corruption,
                )
                await trio.sleep(seconds)
                if broker.conditions is degraded:  # A later fault may have replaced this one.
                    broker.conditions = self._normal
            case s.RelayDown():
                broker.stop(silent=fault.silent)
                outages = broker.outages
                await trio.sleep(seconds)
                if broker.outages == outages:  # A later fault may have replaced this one.
                    broker.start()
            case s.RelayDisconnect():
                broker.disconnect(s.listed_nodes(fault), silent=fault.silent)
            case _:
                raise AssertionError(f"{fault} is not a known relay fault")

    def disconnect(self, nodes: Sequence[int]) -> None:
        """Close all connections of `nodes`."""
        for broker in self.brokers:
            broker.disconnect(nodes)

    def heal(self) -> None:
        """End all faults."""
        for broker in self.brokers:
            broker.conditions = self._normal
            broker.start()

    def published(self) -> list[Publication]:
        """Return all messages that the nodes have published, one broker after another."""
        return [message for broker in self.brokers for message in broker.published]

    def counters(self) -> dict[str, int]:
        """Return the coverage counters."""
        if not self.brokers:
            return {}
        return {
            "relay_messages": len(self.published()),
            "relay_drops": sum(broker.drops for broker in self.brokers),
            "relay_corruptions": sum(broker.corruptions for broker in self.brokers),
            "relay_rate_drops": sum(broker.rate_drops for broker in self.brokers),
            "relay_disconnects": sum(broker.disconnects for broker in self.brokers),
        }
