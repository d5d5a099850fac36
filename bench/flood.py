"""Flood one real node as somebody who has its QR code, and check what it promises. Needs Linux.

The attacker has all seats but one, and any number of addresses. Meanwhile an honest phone taps,
in turn on its open socket and on a new one, and the owner's page asks for the table. Each flood
prints one JSON object. The exit status is 1 if a bound is missed. All floods hit the same node, in
a network namespace of its own.
"""

import argparse
import itertools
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

from bench.crowd import TIMEOUT_SECONDS, Computer, add_lan, report, run_in_namespace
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
from netsim.tiers.browser import Browser
from netsim.tiers.live_protocol import RefusedError
from node.app.servers import GetLinks
from node.game.craps.bets import CrapsBet
from node.game.operations import PlaceBet
from node.game.params import GUESTS_MAX
from node.replica.guest_budget import PARTY_GUESTS_MAX
from node.replica.mempool import sign_action
from node.settings.table_rules import parse_params
from node.web.guests.server import PORTS
from tests.harness.crowd_phones import STAKE, Guest
from tests.harness.data_dirs import create_data_dirs
from tests.harness.proxies import nginx_without_tls
from transport.base import Address


class Kind(NamedTuple):
    """A kind of table: its size, its bounds, and the honest phone's pause between two taps."""

    guests: int
    tap_seconds_max: float
    memory_mb_max: int
    pause_seconds: float


PARTY, HALL = Kind(PARTY_GUESTS_MAX, 2, 200, 0.5), Kind(GUESTS_MAX, 30, 500, 3)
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
        async with trio.open_nursery() as nursery:
            start_attacker = partial(trio.run_process, stdout=subprocess.PIPE, deliver_cancel=_kill)
            attacker = await nursery.start(start_attacker, command)
            await attacker.stdout.receive_some()
            _reset_peak(node.pid)
            start, cpu_s, disk = trio.current_time(), cpu_seconds(node.pid), self._disk_bytes()
            prepared_cpu_s = cpu_seconds(attacker.pid)
            browser = self._guest.phone.browser
            browser.sockets_ended = 0
            taps, answers = await self._watch()
            seconds, cpu_s = trio.current_time() - start, cpu_seconds(node.pid) - cpu_s
            attacker_cpu_s = cpu_seconds(attacker.pid) - prepared_cpu_s
            memory_mb = _peak_bytes(node.pid) / 1e6
            nursery.cancel_scope.cancel()
        actions = sum(await self._seqs()) - sum(seqs)
        operations = OPERATIONS.get(name, BUSIEST)
        action = sign_action(invented_keys(0).identity, self._chain, 0, max(seqs) + 1, operations)
        self._action_bytes += actions * len(action.envelope)
        hours = (trio.current_time() - self._opened_at + ACTIONS_SAVED_SECONDS) / 3_600
        on_open, on_new = (taps, []) if self._options.stay_connected else (taps[::2], taps[1::2])
        bounds = {
            "tap": max(seconds for seconds, _ in taps) <= kind.tap_seconds_max,
            "owner": max(seconds for seconds, _ in answers) <= kind.tap_seconds_max,
            "memory": memory_mb < kind.memory_mb_max,
            "actions": self._action_bytes / hours <= ACTION_BYTES_PER_HOUR_MAX,
        }
        report(
            name,
            taps=len(taps),
            worst_tap_s=max(on_open)[0],
            worst_tap_on_new_connection_s=max(on_new)[0] if on_new else None,
            worst_tap_node_cpu_s=max(cpu_s for _, cpu_s in taps),
            worst_owner_s=max(answers)[0],
            sockets_cut=browser.sockets_ended - len(on_new),
            peak_memory_mb=memory_mb,
            actions_per_s=actions / seconds,
            actions_gb_per_hour=actions * len(action.envelope) / seconds * 3_600 / 1e9,
            data_gb_per_hour=(self._disk_bytes() - disk) / seconds * 3_600 / 1e9,
            node_cpu_share=cpu_s / seconds,
            attacker_cpu_share=attacker_cpu_s / seconds,
            missed=[bound for bound, holds in bounds.items() if not holds],
        )
        return all(bounds.values())

    async def _watch(self) -> tuple[list[tuple[float, float]], list[tuple[float, float]]]:
        """Return the seconds, and the node's CPU seconds, of each tap and each owner's request."""
        end, pid = trio.current_time() + self._options.seconds, self.host.usage.pid
        link, phone = urlsplit((await self.host.call(GetLinks())).owner), self._guest.phone
        owner = Browser(token=link.fragment, keeps_alive=True)
        reconnects = itertools.cycle((False, not self._options.stay_connected))

        async def tap() -> None:
            if next(reconnects):
                phone.reconnect()
            height = 0
            while not height:
                await self._guest.see()
                line = CrapsBet.COME if phone.state["point"] else CrapsBet.PASS
                with suppress(RefusedError):
                    _, (result,) = await phone.submit([PlaceBet(0, line, 0, STAKE)])
                    height = result["height"]

        async def repeat(
            act: Callable[[], Awaitable[object]], pause: float, times: list[tuple[float, float]]
        ) -> None:
            while trio.current_time() < end or len(times) < 2:
                await trio.sleep(pause)
                start, cpu_s = trio.current_time(), cpu_seconds(pid)
                with trio.move_on_after(2 * HALL.tap_seconds_max):
                    await act()
                times.append((trio.current_time() - start, cpu_seconds(pid) - cpu_s))

        taps, answers = list[tuple[float, float]](), list[tuple[float, float]]()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(repeat, tap, self._kind.pause_seconds, taps)
            ask = partial(owner.download, link.netloc, "GET", "table")
            nursery.start_soon(repeat, ask, OWNER_PAUSE_SECONDS, answers)
        return taps, answers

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
    add("--seconds", type=float, default=20, help="length of each flood")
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
