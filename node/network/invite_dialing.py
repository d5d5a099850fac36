"""Open a group link to the sender of an invite (PROTOCOL 15.5)."""

import logging
import operator
import os
from collections.abc import Mapping
from contextlib import aclosing, suppress
from functools import partial

import trio

from node.errors import OperatorError
from node.game.versions import NEWEST_RULES
from node.network.address_book import dialable
from node.network.broker_links import relay_outage
from node.network.interfaces import is_neighbor
from node.network.invite import Invite
from node.network.mdns import multicast_works
from node.network.mesh import LocalLinkFactory
from node.storage.keystore import Keys, credentials_of
from node.texts import Text, Wording
from transport.base import Counters, LinkClosed, LinkFault, LinkRefused, PortClosed, parse_address
from transport.broker.rendezvous import Rendezvous
from transport.endpoint import dial, dial_first
from transport.features import HAS_LOCAL_NETWORK_PERMISSION
from transport.link import NO_CHAIN, Link, open_link

log = logging.getLogger(__name__)

REPORT_SECONDS = 3
"""How long a joining node waits for an inviter with other rules to complete the handshake."""


class OtherHostVersionError(OperatorError):
    """The handshake has shown that the inviter's program has other newest rules."""


async def dial_inviter(
    keys: Keys,
    invite: Invite,
    bluetooth: LocalLinkFactory | None,
    rendezvous: Rendezvous | None,
    counters: Counters | None = None,
) -> Link:
    """Open a link to the node that issued an invite.

    The invite's addresses and the brokers are tried concurrently, and Bluetooth afterwards.

    Raises:
        OtherHostVersionError: The inviter has other rules. The message says who must update.
        OperatorError: All paths have failed.
    """
    link = await _open_link(keys, invite, bluetooth, rendezvous, counters)
    if not link.has_other_rules:
        return link
    async with aclosing(link):
        with trio.move_on_after(REPORT_SECONDS), suppress(LinkClosed):
            await link.receive()  # The inviter closes the link once it has this node's version.
    is_older = link.peer_version[0] < NEWEST_RULES
    raise OtherHostVersionError(Text("host_older") if is_older else Text("host_newer"))


async def report_version(invite: Invite) -> None:
    """Try to show this program's version to the sender of an invite, by a handshake.

    It uses temporary keys, which need no passphrase. It dials directly, so a relay-only player must
    not call this.
    """
    with trio.move_on_after(REPORT_SECONDS), suppress(OperatorError):
        link = await dial_inviter(Keys(os.urandom(32)), invite, None, None)
        await link.aclose()


async def _open_link(
    keys: Keys,
    invite: Invite,
    bluetooth: LocalLinkFactory | None,
    rendezvous: Rendezvous | None,
    counters: Counters | None,
) -> Link:
    failures: dict[str, LinkRefused] = {}
    credentials, counters = credentials_of(keys), counters or Counters()
    is_host = partial(operator.eq, invite.host)

    async def dial_one(text: str) -> Link:
        address = parse_address(text)
        try:
            return await dial(address, credentials, invite.group, is_host, counters)
        except LinkRefused as error:
            log.debug("dial failed remote=%s reason=%s", address, error)
            failures[text] = error
            raise

    async def dial_relayed(rendezvous: Rendezvous) -> Link:
        await rendezvous.tried.wait()  # A slow lookup or proxy must not use up the host's time.
        carrier = await rendezvous.dial(invite.host)
        return await open_link(
            carrier, credentials, invite.group, is_host, counters, initiator=True
        )

    attempts = [partial(dial_first, dialable(invite.addresses), dial_one)]
    if rendezvous is not None:
        attempts.append(partial(dial_relayed, rendezvous))
    with suppress(LinkRefused):
        return await dial_first(attempts, lambda attempt: attempt())
    if bluetooth is not None:
        with suppress(LinkRefused):
            return await bluetooth(invite.group, NO_CHAIN).dial(invite.host)
    if rendezvous is not None:
        raise OperatorError(relay_outage(rendezvous) or Text("host_silent_relay"))
    if HAS_LOCAL_NETWORK_PERMISSION and any(map(is_neighbor, failures)):
        # A dial fails in the same way if the host is absent. This raises if permission is denied.
        await trio.to_thread.run_sync(multicast_works)
    raise OperatorError(_failure_text(failures, has_bluetooth=bluetooth is not None))


def _failure_text(failures: Mapping[str, LinkRefused], *, has_bluetooth: bool) -> Wording:
    """Return a message for the player with the likely reasons why the host was not reached.

    It may list several, because a firewall, a guest Wi-Fi, an absent host and a host in another
    home with the same subnet all look alike. `failures` has the error for each of the host's
    addresses. If some of those are in this computer's subnet, the message concentrates on them.
    """
    near = {text: error for text, error in failures.items() if is_neighbor(text)}
    if has_bluetooth and not near:
        return Text("host_silent_bluetooth")
    for text, error in failures.items():
        if error.fault is LinkFault.HANDSHAKE:
            return Text("host_in_other_group", {"address": text})
    relevant = (near or failures).items()
    for text, error in relevant:
        if error.fault is LinkFault.LOOKUP:
            return Text("host_lookup_failed", {"detail": error.detail})
        if error.fault is not LinkFault.BROKEN:
            return Text("host_link_failed", {"address": text, "detail": str(error.fault)})
    if closed := [text for text, error in relevant if isinstance(error, PortClosed)]:
        return Text("host_port_closed", {"addresses": tuple(sorted(closed))})
    if not failures:
        return Text("host_without_address")
    if near:
        return Text("host_silent_nearby", {"addresses": tuple(near)})
    return Text("host_silent_outside", {"addresses": tuple(failures)})
