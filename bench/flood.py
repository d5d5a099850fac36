"""Flood one real node as somebody who has its QR code, and check what it promises. Needs Linux.

The attacker has all seats but one, and any number of addresses. Meanwhile an honest phone taps,
in turn on its open socket and on a new one, and the owner's page asks for the table. Each flood
prints one JSON object. The exit status is 1 if a bound is missed. All floods hit the same node, in
a network namespace of its own.

The phone must reconnect three times, and keep its chips. At a party, a tap may take 2 s on the open
socket and 5 s with reconnecting. In a hall, a phone that reconnects is promised no time.
"""

import argparse
import subprocess
import sys
import tempfile
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

import msgspec
import trio

from bench.crowd_nodes import TIMEOUT_SECONDS, Computer, add_lan, report, run_in_namespace
from bench.flood_attacks import (
    BUSIEST,
    FLOODS,
    OPERATIONS,
    STRANGERS,
    Plan,
    invented_keys,
    join_request,
    seat_address,
)
from bench.measures import cpu_seconds
from netsim.tiers.node.browser import Browser
from netsim.tiers.node.live_protocol import RefusedError
from node.app.servers import GetLinks
from node.game.craps.bets import CrapsBet
from node.game.operations import PlaceBet
from node.game.params import GUESTS_MAX
from node.replica.guest_budget import PARTY_GUESTS_MAX
from node.replica.mempool import sign_action
from node.settings.table_rules import parse_params
from node.views.table import PlayerView
from node.web.guests.server import PORTS
from tests.harness.crowd_phones import STAKE, Guest
from tests.harness.data_dirs import create_data_dirs
from tests.harness.proxies import nginx_without_tls
from transport.base import Address


class Kind(NamedTuple):
    """A kind of table: its size, its bounds, and the honest phone's pause between two taps."""

    guests: int
    tap_seconds_max: float
    reconnecting_seconds_max: float | None
    memory_mb_max: int
    pause_seconds: float


class Timing(NamedTuple):
    """How long a tap or a request took, and the node's CPU seconds in that time."""

    seconds: float
    cpu_seconds: float


class Timings(msgspec.Struct):
    """The taps on an open socket, the taps with reconnecting, and the owner's requests."""

    on_open: list[Timing] = msgspec.field(default_factory=list)
    on_new: list[Timing] = msgspec.field(default_factory=list)
    owner: list[Timing] = msgspec.field(default_factory=list)


PARTY, HALL = Kind(PARTY_GUESTS_MAX, 2, 5, 200, 0.5), Kind(GUESTS_MAX, 30, None, 500, 3)
RECONNECTS_MIN = 3
OVERTIME_SECONDS = 120
"""A flood lasts up to this much longer, until the phone is done. The phone then finishes alone."""
ACTION_BYTES_PER_HOUR_MAX = 250e6
ACTIONS_SAVED_SECONDS = 60
"""Guests may save up their rate for this long (PROTOCOL 11.9)."""
RULES = "betting_min_ms=0", "betting_max_ms=10000", "absent_ms=3600000"
"""The dice roll by themselves, so that every flood meets a roll."""
OWNER_PAUSE_SECONDS = 0.5
PROXY_ADDRESS = Address("127.0.0.1", 8443)
SEATED_TOGETHER = 256


class Table:
    """The node, with its owner's page, the honest phone and the attacker's seats."""

    def __init__(self, root: Path, options: argparse.Namespace) -> None:
        """Create the node's data directory in `root`."""
        self._options, self._kind = options, HALL if options.hall else PARTY
        rules = (*RULES, "hall=1") if options.hall else RULES
        table, (data_dir,) = create_data_dirs([root / "host"], parse_params("craps", rules)[0])
        public = ("--public-url", f"https://{PROXY_ADDRESS}") if options.nginx else ()
        self.host = Computer("host", data_dir, ("run", "--data", str(data_dir.root), *public))
        self._chain = table.chain_id
        self._seats = options.seats or self._kind.guests - 1
        self._action_bytes = 0

    async def seat(self, nursery: trio.Nursery) -> None:
        """Start the node, let the honest phone play a roll, and seat the attacker's phones."""
        await self.host.start()
        address, invite = await self.host.show_code()
        server = str(PROXY_ADDRESS) if self._options.nginx else address
        self._code = server, invite
        self._guest = Guest(0, self._code, "127.1.0.1")
        nursery.start_soon(self._guest.phone.run)
        numbers = iter(range(self._seats))

        async def join() -> None:
            for number in numbers:
                fields = {"chain": self._chain.hex(), "envelope": join_request(number, self._chain)}
                hello = {"key": invented_keys(number).identity.public_key.hex(), "invite": invite}
                async with (
                    Browser(seat_address(number)).open_live(server, hello) as socket,
                    trio.open_nursery() as asking,
                ):
                    asking.start_soon(partial(socket.request, "join", invite=invite, **fields))
                    while (await socket.receive()).get("result", {}).get("status") != "done":
                        pass

        with trio.fail_after(TIMEOUT_SECONDS):
            await self._guest.sit()
            self._slot: int = (await self._guest.see())["me"]
            await self._guest.bet(0)
            await self._guest.watch_roll(1)
            async with trio.open_nursery() as joining:
                for _ in range(SEATED_TOGETHER):
                    joining.start_soon(join)
        self._opened_at = trio.current_time()

    async def flood(self, name: str) -> bool:
        """Measure one flood, print the results, and return True if they are within the bounds."""
        seqs, node, kind = await self._seqs(), self.host.usage, self._kind
        plan = Plan(name, *self._code, self._chain.hex(), seqs, self._options.strangers)
        command = [sys.executable, "-P", "-m", "bench.flood_attacks", msgspec.json.encode(plan)]
        before, timings = await self._honest_player(), Timings()
        tapped = trio.Event()
        async with trio.open_nursery() as tapping, trio.open_nursery() as nursery:
            start_attacker = partial(trio.run_process, stdout=subprocess.PIPE, deliver_cancel=_kill)
            attacker = await nursery.start(start_attacker, command)
            await attacker.stdout.receive_some()
            _reset_peak(node.pid)
            start, cpu_s, disk = trio.current_time(), cpu_seconds(node.pid), self._disk_bytes()
            prepared_cpu_s = cpu_seconds(attacker.pid)
            browser = self._guest.phone.browser
            browser.sockets_ended = 0
            tapping.start_soon(self._keep_tapping, timings, tapped)
            await self._keep_asking(timings, tapped)
            reconnects_in_flood = len(timings.on_new)
            seconds, cpu_s = trio.current_time() - start, cpu_seconds(node.pid) - cpu_s
            attacker_cpu_s = cpu_seconds(attacker.pid) - prepared_cpu_s
            memory_mb = _peak_bytes(node.pid) / 1e6
            nursery.cancel_scope.cancel()
        actions = sum(await self._seqs()) - sum(seqs)
        operations = OPERATIONS.get(name, BUSIEST)
        action = sign_action(invented_keys(0).identity, self._chain, 0, max(seqs) + 1, operations)
        self._action_bytes += actions * len(action.envelope)
        hours = (trio.current_time() - self._opened_at + ACTIONS_SAVED_SECONDS) / 3_600
        taps = timings.on_open + timings.on_new
        bounds = self._tap_bounds(timings) | {
            "chips": await self._has_kept_chips(before, len(taps)),
            "owner": _worst(timings.owner) <= kind.tap_seconds_max,
            "memory": memory_mb < kind.memory_mb_max,
            "actions": self._action_bytes / hours <= ACTION_BYTES_PER_HOUR_MAX,
        }
        report(
            name,
            taps=len(taps),
            reconnects=len(timings.on_new),
            reconnects_in_flood=reconnects_in_flood,
            worst_tap_s=_worst(timings.on_open),
            worst_tap_on_new_connection_s=_worst(timings.on_new) or None,
            worst_tap_node_cpu_s=max(tap.cpu_seconds for tap in taps),
            worst_owner_s=_worst(timings.owner),
            sockets_cut=browser.sockets_ended - len(timings.on_new),
            peak_memory_mb=memory_mb,
            actions_per_s=actions / seconds,
            actions_gb_per_hour=actions * len(action.envelope) / seconds * 3_600 / 1e9,
            data_gb_per_hour=(self._disk_bytes() - disk) / seconds * 3_600 / 1e9,
            node_cpu_share=cpu_s / seconds,
            attacker_cpu_share=attacker_cpu_s / seconds,
            missed=[bound for bound, holds in bounds.items() if not holds],
        )
        return all(bounds.values())

    def _tap_bounds(self, timings: Timings) -> dict[str, bool]:
        on_open = {"tap": _worst(timings.on_open) <= self._kind.tap_seconds_max}
        if self._options.stay_connected:
            return on_open
        reconnects = min(len(timings.on_new), self._guest.phone.browser.sockets_ended)
        bounds = {"reconnects": reconnects >= RECONNECTS_MIN}
        if seconds_max := self._kind.reconnecting_seconds_max:
            bounds |= on_open | {"reconnecting_tap": _worst(timings.on_new) <= seconds_max}
        return bounds

    async def _keep_tapping(self, timings: Timings, tapped: trio.Event) -> None:
        """Raises `trio.TooSlowError` if the phone cannot play even after the flood."""
        end, pause = trio.current_time() + self._options.seconds, self._kind.pause_seconds
        with trio.fail_at(end + OVERTIME_SECONDS + TIMEOUT_SECONDS):
            while trio.current_time() < end or len(timings.on_open) < RECONNECTS_MIN:
                timings.on_open.append(await self._time(self._tap, pause))
                if not self._options.stay_connected:
                    timings.on_new.append(await self._time(self._reconnect_and_tap, pause))
        tapped.set()

    async def _keep_asking(self, timings: Timings, tapped: trio.Event) -> None:
        end = trio.current_time() + self._options.seconds + OVERTIME_SECONDS
        link = urlsplit((await self.host.call(GetLinks())).owner)
        owner = Browser(token=link.fragment, keeps_alive=True)

        async def ask() -> None:
            with trio.move_on_after(2 * HALL.tap_seconds_max):
                await owner.download(link.netloc, "GET", "table")

        while not timings.owner or (not tapped.is_set() and trio.current_time() < end):
            timings.owner.append(await self._time(ask, OWNER_PAUSE_SECONDS))

    async def _time(self, act: Callable[[], Awaitable[None]], pause: float) -> Timing:
        await trio.sleep(pause)
        pid = self.host.usage.pid
        start, cpu_s = trio.current_time(), cpu_seconds(pid)
        await act()
        return Timing(trio.current_time() - start, cpu_seconds(pid) - cpu_s)

    async def _tap(self) -> None:
        phone, height = self._guest.phone, 0
        while not height:
            await self._guest.see()
            line = CrapsBet.COME if phone.state["point"] else CrapsBet.PASS
            with suppress(RefusedError):
                _, (result,) = await phone.submit([PlaceBet(0, line, 0, STAKE)])
                height = result["height"]

    async def _reconnect_and_tap(self) -> None:
        self._guest.phone.reconnect()
        await self._tap()

    async def _honest_player(self) -> PlayerView:
        return (await self.host.see()).players[self._slot]

    async def _has_kept_chips(self, before: PlayerView, taps: int) -> bool:
        """Return True if the phone has its seat, each tap counted once, and it sees its chips."""
        with trio.move_on_after(TIMEOUT_SECONDS):
            while True:  # The dice keep rolling, so the two views may be of different moments.
                player, view = await self._honest_player(), await self._guest.see()
                if player.removed or view["me"] != self._slot or player.seq != before.seq + taps:
                    return False
                shown = view["players"][str(self._slot)]
                chips = player.stack, sum(bet.stake for bet in player.bets)
                if chips == (shown["stack"], sum(bet["stake"] for bet in shown["bets"])):
                    return True
                await trio.sleep(OWNER_PAUSE_SECONDS)
        return False

    async def _seqs(self) -> tuple[int, ...]:
        view = await self.host.see()
        seqs = {player.name: player.seq for player in view.players}
        return tuple(seqs[f"Flood {number}"] for number in range(self._seats))

    def _disk_bytes(self) -> int:
        total = 0
        for path in self.host.data_dir.root.rglob("*"):
            with suppress(FileNotFoundError):  # The node has just deleted it.
                total += path.stat().st_size
        return total


def _worst(timings: list[Timing]) -> float:
    return max((timing.seconds for timing in timings), default=0)


async def _kill(process: trio.Process) -> None:
    process.kill()


def _reset_peak(pid: int) -> None:
    Path(f"/proc/{pid}/clear_refs").write_text("5", encoding="ascii")


def _peak_bytes(pid: int) -> int:
    status = Path(f"/proc/{pid}/status").read_text(encoding="utf-8")
    return 1_024 * int(status.partition("VmHWM:")[2].split()[0])


async def measure(root: Path, options: argparse.Namespace) -> bool:
    """Run the floods that `options` select, and return True if all bounds hold."""
    table, results = Table(root, options), []
    try:
        async with trio.open_nursery() as nursery:
            await table.seat(nursery)
            results = [await table.flood(name) for name in options.flood or FLOODS]
            nursery.cancel_scope.cancel()
    finally:
        await table.host.stop()
    return all(results)


def main() -> None:
    """Run the benchmark from the command line."""
    parser = argparse.ArgumentParser(prog="python -m bench.flood", description=__doc__)
    add = parser.add_argument
    add("--hall", action="store_true", help=f"{HALL.guests} phones instead of {PARTY.guests}")
    add("--nginx", action="store_true", help="all phones come through nginx, without TLS")
    add("--flood", action="append", choices=FLOODS, help="run only this flood; can be repeated")
    add("--seconds", type=float, default=20, help="least length of each flood")
    add("--stay-connected", action="store_true", help="the honest phone never reconnects")
    add("--seats", type=int, help="fewer seats for the attacker")
    add("--strangers", type=int, default=STRANGERS, help="the attacker's addresses without a seat")
    add("--dir", type=Path, help="keep the node's data and log in this new directory")
    add("--inside", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if not options.inside:
        sys.exit(run_in_namespace("bench.flood", *sys.argv[1:], "--inside"))
    add_lan()
    with tempfile.TemporaryDirectory(prefix="bitcraps-") as directory, ExitStack() as stack:
        if options.nginx:
            stack.enter_context(nginx_without_tls(PROXY_ADDRESS, PORTS[0]))
        sys.exit(0 if trio.run(measure, options.dir or Path(directory), options) else 1)


if __name__ == "__main__":
    main()
