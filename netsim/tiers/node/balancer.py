"""The load balancer in front of unattended servers, as `docs/server/haproxy.cfg` sets it up.

It only decides which node a phone reaches. The phone then connects to that node by itself, with the
headers that the balancer would pass on. There is no TLS, and the balancer never fails.
"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import override

import trio

from netsim.model.virtual_sockets import HOST, PORT, address_of
from netsim.tiers.node.browser import Browser, Json, LiveSocket
from netsim.tiers.node.live_protocol import RefusedError
from node.web.http.proxy import CREDENTIALS_COOKIE

PUBLIC_NAME = "craps.example.org"
HEALTH_PORT = 9777
CHECK_SECONDS = 2
"""The pause between two checks of a node. HAProxy needs as long to see two of its checks fail."""
TIMEOUT_SECONDS = 2
"""How long a node may take to accept a phone's connection, or to answer a check."""


class Balancer:
    """Checks the nodes' `/health`, and spreads the phones over the healthy ones.

    Attributes:
        is_healthy: For each node that has answered its last check, whether it was healthy.
    """

    def __init__(self, host: int, nodes: int) -> None:
        """Create the balancer on `host`, for the nodes on the first `nodes` hosts."""
        self.is_healthy: dict[int, bool] = {}
        self._host, self._nodes = host, nodes
        self._sockets: dict[LiveSocket, int] = {}  # With the node at the other end.

    async def run(self) -> None:
        """Check all nodes until cancelled."""
        HOST.set(self._host)
        async with trio.open_nursery() as nursery:
            for node in range(self._nodes):
                nursery.start_soon(self._watch, node)

    async def _watch(self, node: int) -> None:
        browser = Browser(keeps_alive=True)
        while True:
            await trio.sleep(CHECK_SECONDS)
            if (is_healthy := await _check_health(browser, node)) is None:
                self.is_healthy.pop(node, None)
            else:
                self.is_healthy[node] = is_healthy
            for socket, used in self._sockets.items():
                if used not in self._usable_nodes():
                    socket.close()

    def _usable_nodes(self) -> list[int]:
        """Return the healthy nodes. If there is none, return those that still answer."""
        answering = sorted(self.is_healthy)
        return [node for node in answering if self.is_healthy[node]] or answering

    def choose_node(self, client: int) -> int:
        """Return the node for a phone's next socket. Raises `RefusedError` if none answers."""
        if not (nodes := self._usable_nodes()):
            raise RefusedError
        return nodes[client % len(nodes)]

    @asynccontextmanager
    async def carrying(self, socket: LiveSocket, node: int) -> AsyncIterator[None]:
        """Within this context, close `socket` if its `node` is no longer usable."""
        self._sockets[socket] = node
        try:
            yield
        finally:
            del self._sockets[socket]


async def _check_health(browser: Browser, node: int) -> bool | None:
    """Return whether a node says that it is healthy, or None if it does not answer."""
    with trio.move_on_after(TIMEOUT_SECONDS):
        try:
            await browser.load_file(f"{address_of(node)}:{HEALTH_PORT}", "/health")
        except RefusedError as error:
            return False if error.code else None
        return True
    return None


class OutsideBrowser(Browser):
    """A browser on the internet. Its requests go to the node that has its latest live socket."""

    def __init__(self, balancer: Balancer, host: int, code: str) -> None:
        """Create the browser of `host`, which has opened the link with the secret `code`."""
        super().__init__()
        self._balancer, self._host, self._node = balancer, host, 0
        self.headers["X-Forwarded-For"] = f"198.51.100.{host}"
        self.headers["Cookie"] = f"{CREDENTIALS_COOKIE}=invite={code}"

    @override
    def node_behind(self, address: str) -> str:
        """Return the guest server that the balancer has last chosen."""
        return f"{address_of(self._node)}:{PORT}"

    @asynccontextmanager
    @override
    async def open_live(self, address: str, hello: Json) -> AsyncIterator[LiveSocket]:
        """Yield a live socket to the node that the balancer chooses."""
        await trio.lowlevel.checkpoint()
        self._node = self._balancer.choose_node(self._host)
        async with (
            super().open_live(address, hello) as socket,
            self._balancer.carrying(socket, self._node),
        ):
            yield socket

    @override
    async def _connect(self, address: str) -> trio.SocketStream:
        with trio.move_on_after(TIMEOUT_SECONDS):
            return await super()._connect(address)
        raise TimeoutError
