"""Connects the gateway to a node's guest server. The app needs nothing else of this package."""

from node.group.open_group import OpenGroup
from node.lifecycle.node import AtTable, Hosting
from node.runtime.events import BlockFinalized, GroupChanged
from node.storage.keystore import credentials_of
from node.web.guests.server import GuestServer
from node.web.site.gateway import Gateway


async def serve_remote_guests(server: GuestServer, group: OpenGroup) -> None:
    """Serve guests through the group's internet relays, if it has any, until cancelled.

    If the guest page is published on a site, guests can arrive at any time, so serving starts at
    once. Otherwise it starts when the table has its first guest, because a guest who plays through
    another node may switch to this one.
    """
    node = server.feed.node
    await node.stage.wait_for(lambda stage: isinstance(stage, Hosting | AtTable) and group.internet)
    with node.events.subscribe(BlockFinalized, GroupChanged) as events:
        while True:
            internet = group.internet
            assert internet is not None, "it was awaited"
            if internet.site and not group.roster.declines_phones:
                group.serve_phones(serves=True)  # Phones can open the invite.
                break
            if node.table and node.table.runtime.replica.final.membership.guest_count:
                break
            await events.receive()
    await Gateway(
        internet.brokers, internet.secret, credentials_of(node.keys), server.handle_api,
        server.budget, is_seated=server.is_seated,
    ).run()  # fmt: skip
