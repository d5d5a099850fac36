"""Open a group link to the sender of an invite (PROTOCOL 15.5)."""

import logging
import operator
from collections.abc import Mapping
from contextlib import suppress
from functools import partial

from node.errors import OperatorError
from node.network.address_book import dialable
from node.network.broker_links import relay_outage
from node.network.interfaces import is_neighbor
from node.network.invite import Invite
from node.network.mesh import LocalLinkFactory
from node.storage.keystore import Keys, credentials_of
from node.texts import Text, Wording
from transport.base import Counters, LinkFault, LinkRefused, PortClosed, parse_address
from transport.broker.rendezvous import Rendezvous
from transport.endpoint import dial, dial_first
from transport.link import NO_CHAIN, Link, open_link

log = logging.getLogger(__name__)


async def dial_inviter(
    keys: Keys,
    invite: Invite,
    bluetooth: LocalLinkFactory | None,
    rendezvous: Rendezvous | None,
    counters: Counters | None = None,
) -> Link:
    """Open a link to the node that issued an invite. Raises `OperatorError` if all paths fail.

    The invite's addresses and the brokers are tried concurrently, and Bluetooth afterwards.
    """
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
