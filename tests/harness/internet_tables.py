"""Start the public servers of an emulated internet, and open tables between its homes."""

import os
from collections.abc import Sequence
from dataclasses import dataclass

from tests.harness.homes import SERVER_IPS, Internet, Player
from tests.harness.servers import Authority, Server, running_coturn, running_mosquitto, running_nats

TABLE_NAME = "friday night"
INVITE_PATTERN = r"bitcraps\d+:\S+(?=\s)"
MANUAL_ROLL_RULES = ("--rule", "betting_min_ms=1", "--rule", "betting_max_ms=600000")
"""Options of `host` for a table that rolls when, and only when, its shooter says so."""


@dataclass(frozen=True, slots=True)
class Servers:
    """The servers on the public network, and the options of `host` that name them."""

    authority: Authority
    brokers: tuple[Server, ...]
    options: tuple[str, ...]


def start_servers(internet: Internet) -> Servers:
    """Start mosquitto, nats-server and coturn, and have new processes trust their certificates."""
    authority, enter = Authority(internet.root / "authority"), internet.stack.enter_context
    os.environ["SSL_CERT_FILE"] = str(authority.file)
    brokers = (
        enter(running_mosquitto(authority, SERVER_IPS[0])),
        enter(running_nats(authority, SERVER_IPS[1])),
    )
    options = [f"--relay={broker.url}" for broker in brokers]
    options += [f"--stun={enter(running_coturn(host)).url}" for host in SERVER_IPS]
    return Servers(authority, brokers, ("--internet", *options))


def host_lobby(host: Player, seats: int, *options: str) -> str:
    """Open a lobby whose game starts when `seats` players are in it, and return the invite."""
    host.start("host", "--name", TABLE_NAME, "--seats", str(seats), *MANUAL_ROLL_RULES, *options)
    return host.wait_for_output(INVITE_PATTERN)


def open_table(players: Sequence[Player], *options: str) -> str:
    """Have the first player host a game with `options` and the others join. Return the invite."""
    invite = host_lobby(players[0], len(players), *options)
    for player in players[1:]:
        player.start("join", invite)
    for player in players:
        player.wait_for_output("at the table")
    return invite
