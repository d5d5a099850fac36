"""Open a group link to the sender of an invite (PROTOCOL 15.5)."""

from contextlib import suppress
from functools import partial

from node.errors import OperatorError
from node.network.address_book import dialable
from node.network.broker_links import dial_brokered, relay_outage
from node.network.invite import Invite
from node.network.mesh import LocalLinkFactory
from node.storage.keystore import Keys, credentials_of
from transport.base import Counters, LinkFault, LinkRefused, parse_address
from transport.broker.rendezvous import Rendezvous
from transport.endpoint import dial, dial_first
from transport.link import NO_CHAIN, Link


async def dial_inviter(
    keys: Keys,
    invite: Invite,
    bluetooth: LocalLinkFactory | None,
    rendezvous: Rendezvous | None,
) -> Link:
    """Race the invite's addresses and the broker, then try Bluetooth. Raises `OperatorError`."""
    failures, may_be_host = [], True
    credentials = credentials_of(keys)

    async def dial_one(text: str) -> Link:
        nonlocal may_be_host
        try:
            return await dial(
                parse_address(text),
                credentials,
                invite.group,
                lambda key: key == invite.host,
                Counters(),
            )
        except LinkRefused as error:
            failures.append(f"{text}: {error.fault}")
            may_be_host = may_be_host and error.fault is not LinkFault.HANDSHAKE
            raise

    attempts = [partial(dial_first, dialable(invite.addresses), dial_one)]
    if rendezvous is not None:
        attempts.append(
            partial(dial_brokered, rendezvous, invite.host, credentials, invite.group, Counters())
        )
    with suppress(LinkRefused):
        return await dial_first(attempts, lambda attempt: attempt())
    if bluetooth is not None:
        with suppress(LinkRefused):
            return await bluetooth(invite.group, NO_CHAIN).dial(invite.host)
    if rendezvous is not None:
        raise OperatorError(
            relay_outage(rendezvous)
            or "the host is not responding through the relay: ask whether the table is still open"
        )
    if bluetooth is not None:
        raise OperatorError(
            "the host is not responding over the network or Bluetooth: move closer, and ask "
            "whether the table is still open"
        )
    addresses = " or ".join(invite.addresses)
    if not may_be_host:
        raise OperatorError(
            f"the node at {addresses} is playing with another group: ask for a new invite"
        )
    raise OperatorError(
        f"the host is not responding ({'; '.join(failures)}): ask whether the table is still open; "
        "from another network, you need an invite for internet play (`host --internet`)"
    )
