"""The relays of one node-tier table: simulated brokers, configured and faulted by a scenario."""

import random
from collections.abc import Sequence

import trio
from msgspec.structs import replace

from netsim.model.broker import BrokerConditions, Publication, SimulatedBrokers
from netsim.model.distributions import US_PER_S
from netsim.scenario import schema as s
from netsim.tiers.faults import FaultLog, Injection
from node.storage.internet import InternetOptions, InternetSettings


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
        """The settings that connect a node to the simulated brokers, or None if there are none."""
        self.options = InternetOptions(
            relays=self.brokers.addresses, relay_only=section.only or None
        )
        """The same as a player's options, for a new table."""

    async def inject(self, injection: Injection, log: FaultLog) -> None:
        """Apply a fault to one of the simulated MQTT brokers, and record it in `log`.

        If the broker is degraded or stopped, wait for the fault's duration and then restore it.
        """
        fault = injection.fault
        assert isinstance(fault, s.RelayFault), f"{fault} does not affect a relay"
        broker, seconds = self.brokers[fault.relay], fault.duration.mean_us / US_PER_S
        match fault:
            case s.DegradedRelay():
                broker.conditions = replace(
                    self._normal,
                    latency=fault.latency or self._normal.latency,
                    loss=fault.loss,
                    corruption=fault.corruption,
                )
                span = log.start(injection, replaces=True)
                await trio.sleep(seconds)
                log.stop(span, lambda: setattr(broker, "conditions", self._normal))
            case s.RelayDown():
                broker.stop(silent=fault.silent)
                span = log.start(injection, replaces=True)
                await trio.sleep(seconds)
                log.stop(span, broker.start)
            case s.RelayDisconnect():
                nodes = s.listed_nodes(fault)
                for node in nodes:
                    if any(session.host == node for session in broker.sessions):
                        log.record(injection, node)
                broker.disconnect(nodes, silent=fault.silent)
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
        """Return the counts of relay messages and faults by name, or {} if there is no broker."""
        if not self.brokers:
            return {}
        return {
            "relay_messages": len(self.published()),
            "relay_drops": sum(broker.drops for broker in self.brokers),
            "relay_corruptions": sum(broker.corruptions for broker in self.brokers),
            "relay_rate_drops": sum(broker.rate_drops for broker in self.brokers),
            "relay_disconnects": sum(broker.disconnects for broker in self.brokers),
        }
