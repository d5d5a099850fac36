"""Home routers below simulated datagrams: as what a host is seen outside, and what gets in to it."""

from collections.abc import Sequence
from itertools import count
from typing import Literal, TypeAlias

from transport.udp.sockets import Place

RouterKind: TypeAlias = Literal["open", "easy", "symmetric"]
"""None at all; one outside port for whatever a port says; another one for each to whom it speaks."""
FIRST_PORT = 30_000


class NatModel:
    """One for each host that has one. They let in those alone to whom somebody has spoken."""

    def __init__(self, kinds: Sequence[RouterKind]) -> None:
        """Stand before the first hosts; all others are open."""
        self._kinds = kinds
        self._ports = count(FIRST_PORT)
        self._outside: dict[tuple[Place, Place | None], Place] = {}
        self._inside: dict[Place, Place] = {}
        self._heard: dict[tuple[Place, Place], None] = {}

    def restart(self) -> None:
        """Forget everything, as when the power was gone: nobody has the place that he had."""
        self._outside.clear()
        self._inside.clear()
        self._heard.clear()

    def leave(self, host: int, source: Place, to: Place) -> Place:
        """Return as what a datagram's receiver sees the port of a host that sends it."""
        if self._kind(host) == "open":
            return source
        way = source, to if self._kind(host) == "symmetric" else None
        if way not in self._outside:
            # The last two numbers say which host it is, as inside.
            place = "192.0." + source[0].split(".", 2)[2], next(self._ports)
            self._outside[way], self._inside[place] = place, source
        seen = self._outside[way]
        self._heard[seen, to] = None
        return seen

    def enter(self, host: int, source: Place, to: Place) -> Place | None:
        """Return where in a host's home a datagram arrives, None if nowhere."""
        if self._kind(host) == "open":
            return to
        return self._inside.get(to) if (to, source) in self._heard else None

    def _kind(self, host: int) -> RouterKind:
        return self._kinds[host] if host < len(self._kinds) else "open"
