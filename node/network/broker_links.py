"""Links through an MQTT broker, for nodes that cannot reach each other (PROTOCOL 14.6).

`nat_traversal.py` tries to replace such a link with a direct one, and `path_choice.py` compares it
with other indirect paths. A node stays subscribed while its table runs, even if all of its links
are direct, because a newcomer or a member who missed a game may dial it at any time.
"""

import math
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from functools import partial

import trio

from node.errors import OperatorError, printable_line
from node.network import backoff
from node.network.channel import Channel, PathRank
from node.network.group_links import GroupLinks
from node.network.nat_traversal import LinkOwner
from node.network.path_choice import Path
from node.network.peer import PeerState
from node.storage.internet import PUBLIC_RELAYS, InternetSettings
from node.texts import Text
from transport.base import LinkRefused
from transport.broker.rendezvous import Rendezvous, broker_label
from transport.broker.session import BrokerError, BrokerUrl, Obstacle
from transport.broker.stream import ANY_BROKER
from transport.endpoint import LinkListener
from transport.link import Credentials, Link
from transport.wakeup import wait_for_tick

HTTPS_PORT = 443
OUTAGE_CHECK_SECONDS = 2
"""Interval between checks that at least one relay (MQTT broker) is reachable."""
FAILOVER_SECONDS = 1.0
"""How long a peer's link may be unresponsive before the peer is dialed through an MQTT broker."""


@asynccontextmanager
async def open_rendezvous(
    internet: InternetSettings | None, credentials: Credentials
) -> AsyncIterator[Rendezvous | None]:
    """Connect to the MQTT brokers in `internet`, and yield a `Rendezvous` for outgoing streams.

    Incoming streams are refused. If `internet` is None, this yields None.
    """
    if internet is None:
        yield None
        return
    rendezvous = Rendezvous(internet.brokers, internet.secret, credentials)
    failure = None
    async with trio.open_nursery() as nursery:
        nursery.start_soon(rendezvous.run, _refuse)
        try:
            yield rendezvous
        except OperatorError as error:  # The nursery would wrap it in an exception group.
            failure = error
        nursery.cancel_scope.cancel()
    if failure is not None:
        raise failure


async def _refuse(*_: object) -> None:
    """Refuse an incoming stream: the stream is closed as soon as this handler returns."""


def relay_outage(rendezvous: Rendezvous) -> Text | None:
    """Return a message for the player if every broker has failed, and otherwise None."""
    failures = {broker.url: broker.error for broker in rendezvous.status if broker.error}
    if len(failures) < len({broker.url for broker in rendezvous.status}):
        return None
    reasons = printable_line("; ".join(f"{url.host}: {error}" for url, error in failures.items()))
    return Text("relay_outage", {"detail": reasons, "advice": relay_advice(failures)})


async def watch_outage(rendezvous: Rendezvous, show: Callable[[Text | None], None]) -> None:
    """Check at intervals whether all brokers are unreachable, until cancelled.

    After each check, `show` is called with a message for the player, or with None if there is no
    outage.
    """
    await trio.sleep(OUTAGE_CHECK_SECONDS)  # The first connections need time.
    while True:
        show(relay_outage(rendezvous))
        await wait_for_tick(OUTAGE_CHECK_SECONDS)


def relay_advice(failures: Mapping[BrokerUrl, BrokerError]) -> Text:
    """Return a clause that tells the player how to fix these failed connections to MQTT brokers."""
    obstacles = {error.obstacle for error in failures.values()}
    if obstacles == {Obstacle.DNS}:
        return Text("relay_advice_dns")
    if obstacles == {Obstacle.PROXY}:
        return Text("relay_advice_proxy")
    if obstacles == {Obstacle.PORT} and all(url.port != HTTPS_PORT for url in failures):
        # Only a connection to some third party could show whether that port is open.
        ports = ", ".join(map(str, sorted({url.port for url in failures})))
        if all(str(url) in PUBLIC_RELAYS for url in failures):
            return Text("relay_advice_built_in_ports", {"port": HTTPS_PORT, "ports": ports})
        return Text("relay_advice_chosen_ports", {"port": HTTPS_PORT, "ports": ports})
    return Text("relay_advice_connection")


class BrokerLinks:
    """Dials the members of a mesh through a broker while they have no better link."""

    def __init__(
        self,
        rendezvous: Rendezvous,
        mesh: LinkOwner,
        group_links: GroupLinks,
        listener: LinkListener,
    ) -> None:
        """Prepare to open links through the MQTT brokers of `rendezvous`.

        New links are handed to `mesh`, which must also run `rendezvous`.
        """
        self.rendezvous = rendezvous
        self._mesh, self._group_links = mesh, group_links
        self._listener = listener
        self._follower_dials = backoff.Pacer(backoff.BROKERED.turn)

    async def keep_linked(self, peer: PeerState) -> None:
        """Dial a peer, with exponential backoff, whenever it has no link."""
        pauses = backoff.BROKERED.pauses()
        while not peer.is_forgotten:
            if peer.channel is not None:
                await peer.wait_unlinked()
                pauses = backoff.BROKERED.pauses()
            await trio.sleep(max(self._head_start(peer), peer.banned_until - trio.current_time()))
            if await self._group_links.wait_closed(peer.identity) or peer.channel is not None:
                continue
            if peer.discharged:
                return
            lifetime = await self.dial(peer)
            is_offline = not any(broker.is_connected for broker in self.rendezvous.status)
            # A dial without a broker publishes nothing, and does not show that the peer is absent.
            if lifetime >= backoff.BROKERED.stable or is_offline:
                pauses = backoff.BROKERED.pauses()
            elif (pause := next(pauses)) < backoff.BROKERED.pause_max:
                await trio.sleep(backoff.jittered(pause))
            elif peer.channel is None:
                await self._wait_for_absent_dial(peer)

    async def _wait_for_absent_dial(self, peer: PeerState) -> None:
        """Wait until it is time to redial a peer that has repeatedly failed to answer.

        A dial costs three MQTT messages on each broker. All unresponsive peers are redialed at the
        same periodic moment, so that their dials share these messages. This method returns
        `_head_start(peer)` seconds before that moment, because the caller adds a delay of that
        length before it dials.
        """
        if peer.is_follower:  # There may be hundreds, so they take turns.
            await self._follower_dials.wait_turn()
        interval = backoff.BROKERED.turn * len(self.rendezvous.status)
        await trio.sleep(-(trio.current_time() + self._head_start(peer)) % interval)

    async def watch_link(self, peer: PeerState, channel: Channel) -> None:
        """Dial a peer through a broker whenever its link on another path stops responding."""
        while channel.rank is not PathRank.BROKERED:
            await channel.link.wait_unresponsive()
            await trio.sleep(FAILOVER_SECONDS + self._head_start(peer))
            if channel.link.idle_seconds >= FAILOVER_SECONDS:
                self._mesh.spawn(partial(self.dial, peer))
                await trio.sleep(backoff.BROKERED.pause_max)

    def paths_besides(self, channel: Channel) -> list[Path]:
        """Return a path through each connected broker to which a link could move."""
        brokers = [broker for broker in self.rendezvous.status if broker.is_connected]
        if channel.rank is PathRank.BROKERED:
            if len(brokers) == 1:
                return []
            brokers.sort(key=lambda broker: broker.is_in_use)
        labels = (broker_label(broker.url) for broker in brokers)
        return [Path(PathRank.BROKERED, label) for label in labels if label != channel.via]

    def _head_start(self, peer: PeerState) -> float:
        return backoff.BROKERED.head_start(self._listener.identity, peer.identity)

    async def dial(
        self, peer: PeerState, via: bytes = ANY_BROKER, within: float = math.inf
    ) -> float:
        """Run a link through the broker with the label `via`, and return its lifetime in seconds.

        The result is 0 if no link opens. `within` is as for `PeerState.permit_within`.
        """

        async def open_brokered() -> Link:
            try:
                carrier = await self.rendezvous.dial(peer.identity, via)
            except LinkRefused:
                if via == ANY_BROKER:
                    peer.paths.reset_head_start()
                raise
            permit = peer.permit_within(within)
            return await self._listener.open_link(carrier, permit, initiator=True)

        return await self._mesh.run_link_attempt(peer, open_brokered(), dialed=True)
