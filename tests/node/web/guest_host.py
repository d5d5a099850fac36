"""A real node in the test's process, whose guest server gets its requests without HTTP."""

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import trio

from node.app.page import NodePages
from node.app.requests import ROUTES
from node.game.params import GameParams, encode_params
from node.lifecycle.node import Hosting, Node, NodeOptions
from node.lifecycle.open_table import OpenTable
from node.lifecycle.seating import NewTable
from node.replica.genesis import NO_INVITE, Join
from node.storage.config import DataDir
from node.storage.keystore import Keys
from node.storage.table_file import member_of, sign_join
from node.web.guests import GuestServer
from node.web.http import Request, Response
from tests.node.tables import LOOPBACK_CONFIG
from tests.node.web.apps import TIMEOUT_SECONDS, create_player

INVITE = "invite-in-the-qr-code"


class GuestHost:
    """A node that is the only computer in its lobby or at its table."""

    def __init__(self, node: Node, server: GuestServer) -> None:
        self.node, self.server, self.feed = node, server, server.feed

    @property
    def table(self) -> OpenTable:
        assert self.node.table is not None
        return self.node.table

    @property
    def guests(self) -> list[str]:
        return [player.name for player in self.table.view().players if player.guest]

    async def start_game(self) -> None:
        """Start the game of the lobby, and wait until the guest server shows it."""
        stage = self.node.stage.value
        assert isinstance(stage, Hosting)
        stage.controls.start()
        await self.server._app.wait_for(lambda app: app.stage == "table")
        self.table.runtime.guest_admission.set_seats(8)

    async def fetch(
        self, target: str, body: bytes = b"", *, is_remote: bool = False, **headers: str
    ) -> Response:
        response = await self.server.handle_request(
            replace(request_for(target, body, **headers), is_remote=is_remote)
        )
        assert isinstance(response, Response)
        return response

    async def join(self, keys: Keys, name: str, invite: str, *, is_remote: bool = False) -> str:
        """Send a join request, and return the refusal or ""."""
        body = self.sign(keys, Join(NO_INVITE, member_of(keys, name), ()))
        response = await self.fetch(f"/api/v1/join?invite={invite}", body, is_remote=is_remote)
        return str(json.loads(response.body)[0]["refused"])

    async def visit(self, name: str, invite: str = "", *, is_remote: bool) -> Any:
        body = json.dumps({"ticket": name * 16, "name": name}).encode()
        response = await self.fetch(f"/api/v1/lobby?invite={invite}", body, is_remote=is_remote)
        return json.loads(response.body)

    def sign(self, keys: Keys, join: Join) -> bytes:
        return sign_join(keys, self.table.runtime.table.chain_id, join)


def request_for(target: str, body: bytes = b"", **headers: str) -> Request:
    path, _, query = target.partition("?")
    method = "POST" if body else "GET"
    headers.setdefault("host", "10.0.0.9")
    return Request(
        address="10.0.0.1", method=method, path=path, query=query, headers=headers, body=body
    )


@asynccontextmanager
async def hosting_lobby(directory: Path) -> AsyncIterator[GuestHost]:
    """Yield a node that hosts a lobby. The context fails after `TIMEOUT_SECONDS`."""
    node = Node(DataDir(directory), NodeOptions(), create_player(directory, "Anna"))
    pages = NodePages(node, ROUTES)
    async with node.running() as nursery:
        with trio.fail_after(TIMEOUT_SECONDS):
            node.host(LOOPBACK_CONFIG, NewTable(name="Friday", params=encode_params(GameParams())))
            nursery.start_soon(pages.run)
            server = await pages.wait_for_guests()
            await node.stage.wait_for(lambda stage: isinstance(stage, Hosting))
            pages.feed.set_guest_link("10.0.0.9:7777", INVITE)
            yield GuestHost(node, server)


@asynccontextmanager
async def hosting_table(directory: Path) -> AsyncIterator[GuestHost]:
    """Yield a node whose table has eight guest seats."""
    async with hosting_lobby(directory) as host:
        await host.start_game()
        yield host
