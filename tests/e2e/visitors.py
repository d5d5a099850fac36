"""Phones that visit the unattended servers among a test's `Computers`."""

from typing import NoReturn

import pytest
import trio

from netsim.tiers.node.browser import Json
from node.storage.app_settings import load_app_settings
from tests.harness.crowd_phones import Code, Guest
from tests.harness.ports import on_host_of
from tests.harness.unattended import play_to_the_end, take_seat
from tests.node.simulated_commands import TIMEOUT_SECONDS, Command, Computers
from transport.broker.session import BrokerError


async def read_secret(server: Command) -> str:
    """Wait for the next link that a server prints, and return its secret."""
    return await server.read(r"#invite=(\w+)")


def guest_address(computers: Computers, name: str) -> str:
    """Return where a proxy on a server's own host reaches its guest server."""
    return f"127.0.0.1:{load_app_settings(computers.data_dir(name)).guest_port}"


async def visit(
    computers: Computers, name: str, secret: str, number: int, *, finishes: bool = False
) -> Json:
    """Take a seat at a server, and return the view of that moment."""
    with on_host_of(computers.port(name)):
        return await come_and_go(
            (guest_address(computers, name), secret), number, finishes=finishes
        )


async def come_and_go(code: Code, number: int, *, finishes: bool = False) -> Json:
    """Take a seat, and return the view of that moment. With `finishes`, play the match too."""
    guest = Guest(number, code, "127.0.0.1")
    with trio.fail_after(TIMEOUT_SECONDS):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(guest.phone.run)
            view = await take_seat(guest)
            if finishes:
                await play_to_the_end(guest)
            nursery.cancel_scope.cancel()
    return view


@pytest.fixture(autouse=True)
def without_tls(monkeypatch: pytest.MonkeyPatch) -> None:
    """Fail each check of the public address, because a TLS handshake needs a real thread."""

    async def refuse(_url: object) -> NoReturn:
        await trio.lowlevel.checkpoint()
        raise BrokerError("it refused the connection")

    monkeypatch.setattr("node.web.guests.public_check.dial_broker", refuse)
