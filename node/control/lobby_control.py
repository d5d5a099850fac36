"""The socket through which local processes read and start the lobby that a node hosts.

It has the line format and the permissions of the control socket. It is a separate socket because
clients take a connection to the control socket to mean that a table is running.
"""

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Literal

import msgspec
import trio

from node.admission.lobby_messages import LobbyView
from node.control.control_socket import (
    CLIENTS_MAX,
    WRITE_TIMEOUT_SECONDS,
    LineReader,
    LineTooLongError,
)
from node.control.local_socket import connect_local, serve_local
from node.errors import OperatorError

LOBBY_SOCKET_FILE = "lobby.sock"
LINE_BYTES_MAX = 16 << 10
"""Size limit of a request or reply. It fits an invite with eight addresses and 24 names."""


class LobbyRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """`lobby` returns the state of the lobby. `start` also begins the game with those in it."""

    do: Literal["lobby", "start"]
    id: int = 0


class LobbyReply(msgspec.Struct, frozen=True, omit_defaults=True):
    """The state of the lobby when the request arrived, or the reason for refusing the request."""

    id: int
    lobby: LobbyView | None = None
    error: str = ""


async def serve_lobby_control(
    data_dir: Path, view: Callable[[], LobbyView | None], start: Callable[[], None]
) -> None:
    """Answer one request per connection until cancelled. The caller holds the directory's lock.

    Args:
        data_dir: The directory in which to create the socket.
        view: Returns the state of the lobby, or None before it is open.
        start: Asks the lobby to start the game.

    Raises:
        OperatorError: The socket cannot be created.
    """
    clients = trio.CapacityLimiter(CLIENTS_MAX)

    def answer(line: bytes) -> LobbyReply:
        try:
            request = msgspec.json.decode(line, type=LobbyRequest)
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            return LobbyReply(0, error=f"invalid request: {error}")
        if (lobby := view()) is None:
            return LobbyReply(request.id, error="the lobby is not open yet: try again")
        if request.do == "start":
            start()
        return LobbyReply(request.id, lobby)

    async def handle(stream: trio.SocketStream) -> None:
        with (
            trio.move_on_after(WRITE_TIMEOUT_SECONDS),
            suppress(trio.BrokenResourceError, LineTooLongError),
        ):
            async with clients:
                if (line := await LineReader(stream, LINE_BYTES_MAX).next()) is not None:
                    await stream.send_all(msgspec.json.encode(answer(line)) + b"\n")

    await serve_local(data_dir / LOBBY_SOCKET_FILE, handle)


async def ask_lobby(data_dir: Path, request: LobbyRequest) -> LobbyView:
    """Send a request to the lobby that is hosted in a data directory, and return its state.

    Raises:
        OperatorError: No lobby is hosted there, or it refuses or does not respond.
    """
    line = None
    with trio.move_on_after(WRITE_TIMEOUT_SECONDS), suppress(OSError, trio.BrokenResourceError):
        async with await connect_local(data_dir / LOBBY_SOCKET_FILE) as stream:
            await stream.send_all(msgspec.json.encode(request) + b"\n")
            line = await LineReader(stream, LINE_BYTES_MAX).next()
    if line is None:
        raise OperatorError(
            f"no lobby is open in {data_dir}: only the host can start a game, while `host` is "
            "waiting for players"
        )
    reply = msgspec.json.decode(line, type=LobbyReply)
    if reply.lobby is None:
        raise OperatorError(reply.error)
    return reply.lobby
