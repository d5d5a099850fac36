"""`python -m bench.crowd --balancer haproxy`: one operator's servers, and the loss of each.

The nodes run the commands of the server guide behind its HAProxy file, each in a network namespace
of its own. A single node carries the same crowd first, for comparison. The phones download the
page, and then make the taps of `--bare`, so that both runs do the same work whatever the dice are.
"""

import argparse
import re
import secrets
import shutil
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import override

import trio

from bench.crowd_match import NO_LOSSES, PROXY_ADDRESS
from bench.crowd_nodes import POLL_SECONDS, TIMEOUT_SECONDS, Computer, report
from bench.crowd_rolls import RULES, Rounds
from bench.targets import Target
from netsim.tiers.node.browser import Json
from node.control import requests as control
from node.game.params import MINUTES_MAX
from node.group.cluster import CLUSTER_SECRET_FILE
from node.replica.membership import EndGame
from node.storage.config import DataDir
from node.web.guests.server import PORTS
from tests.harness.crowd_phones import Code, Guest
from tests.harness.homes import ip, new_namespace, run_in_namespace
from tests.harness.proxies import Backend, haproxy
from tests.harness.unattended import take_seat
from transport.base import Address

NODES = 4
BALANCER_HOST = "10.0.0.100"
LINK_PORT, HEALTH_PORT = 8777, 9777
FAULTS = {"kill-host": 5, "kill": 5, "isolate": 20, "unplug": 20}
"""The most seconds that a tap may take after each fault.

Each affects another node, in this order, because a node that has returned has no phones. One that
is isolated still reaches the balancer. One that is unplugged reaches nobody, like a dead machine.
"""
RECOVERY_SECONDS = 3
"""How long HAProxy takes at most to use a node again once that is healthy."""
SKIPPED = "TLS, the timers of a match, and the verification of proofs"
FIREWALL = """table inet fault {{
    chain in {{ type filter hook input priority 0; policy drop; ip saddr {{ {0} }} accept; }}
    chain out {{ type filter hook output priority 0; policy drop; ip daddr {{ {0} }} accept; }}
}}"""


class Machine(Computer):
    """An unattended server that has the private address of the guide's machine `number`."""

    def __init__(self, root: Path, number: int, namespace: int) -> None:
        """Connect the network namespace of process `namespace` to the balancer."""
        super().__init__(f"node {number}", DataDir(root / f"node{number}"), ())
        self.host, self._namespace = f"10.0.0.{number}", namespace
        self.wrapper = "nsenter", "-t", str(namespace), "-n"
        self.data_dir.root.mkdir(mode=0o700, parents=True)
        port = f"port{namespace}"
        ip(f"link add {port} type veth peer name eth0 netns {namespace}")
        ip(f"link set {port} master private up")
        ip("link set lo up", f"addr add {self.host}/24 dev eth0", "link set eth0 up", pid=namespace)

    @property
    @override
    def log(self) -> Path:
        """The file for standard error. A new node refuses a directory that has a log already."""
        return self.data_dir.root.with_suffix(".log")

    async def serve(self, *command: str) -> None:
        """Start `bitcraps` with `command` and the guide's options."""
        self.arguments = (
            *command, "--unattended", "--data", str(self.data_dir.root),
            "--public-url", f"https://{PROXY_ADDRESS}", "--trusted-proxy", BALANCER_HOST,
            "--listen", f"{self.host}:{LINK_PORT}", "--metrics", f"{self.host}:{HEALTH_PORT}",
        )  # fmt: skip
        await self.start()

    async def read_code(self) -> Code:
        """Wait for the phones' link that the node prints at its start."""
        assert self.process is not None, "the node was started"
        assert self.process.stdout is not None, "standard output is a pipe"
        with trio.fail_after(TIMEOUT_SECONDS):
            found = re.search(r"#invite=(\w+)", (await self.process.stdout.receive_some()).decode())
        assert found, self.log_tail()
        return str(PROXY_ADDRESS), found[1]

    async def read_invite(self) -> str:
        """Wait for the invite in the host's log."""
        with trio.fail_after(TIMEOUT_SECONDS):
            while True:
                if found := re.search(r"with this invite: (\S+)", self.log.read_text("utf-8")):
                    return found[1]
                await trio.sleep(POLL_SECONDS)

    async def wait_for_vote(self) -> None:
        """Wait until the node votes at a table of all four."""
        await self.see(lambda view: view.own.votes and len(view.validator_slots) == NODES)

    @contextmanager
    def reaching_only(self, *hosts: str) -> Iterator[None]:
        """Drop the node's packets to and from all other hosts."""
        rules = FIREWALL.format(", ".join(("127.0.0.1", *hosts)))
        run_in_namespace(self._namespace, "nft -f -", rules)
        yield
        run_in_namespace(self._namespace, "nft flush ruleset")


class Hall(Rounds):
    """One run behind the balancer. Its public methods are the phases.

    Attributes:
        targets: Those that apply to the phases so far.
    """

    def __init__(self, machines: list[Machine], options: argparse.Namespace) -> None:
        """Use `machines`, of which the first is the host."""
        super().__init__([*machines], options)
        self._machines = machines
        self.targets: list[Target] = []

    async def open(self) -> Code:
        """Start the nodes, and return the phones' link once all of them vote."""
        (host, *others), secret = self._machines, secrets.token_hex(32)
        for machine in self._machines if others else ():
            (machine.data_dir.root / CLUSTER_SECRET_FILE).write_text(secret)
        limit = ("--seats-per-address", "0") if self._options.one_address else ()
        rules = *RULES, f"minutes={MINUTES_MAX}"
        await host.serve("host", *(f"--rule={rule}" for rule in rules), *limit)
        code = await host.read_code()
        for machine in others:
            await machine.serve("join", await host.read_invite(), *limit)
        for machine in self._machines if others else ():
            await machine.wait_for_vote()
        return code

    @override
    async def _enter(self, guest: Guest, nursery: trio.Nursery) -> None:
        await guest.load_page()
        nursery.start_soon(guest.phone.run)
        await take_seat(guest)

    async def suffer(self, fault: str) -> None:
        """Inject a fault while the phones bet, and roll. Then wait until the node votes again."""
        machine, start = self._machines[[*FAULTS].index(fault)], trio.current_time()
        is_kill = fault in {"kill-host", "kill"}
        with ExitStack() as stack:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._bet, self._options.seconds)
                await trio.sleep(self._options.seconds / 4)
                if is_kill:
                    machine.usage.kill()
                else:
                    hosts = (BALANCER_HOST,) if fault == "isolate" else ()
                    stack.enter_context(machine.reaching_only(*hosts))
            payout_s, taps = await self._roll(), self._taps_since(start)
        start = trio.current_time()
        if is_kill:
            await machine.start()
        height = (await self._guests[0].see())["height"]
        await machine.see(lambda view: view.height >= height)
        await machine.wait_for_vote()
        back_s = trio.current_time() - start
        times = {"slowest_tap_s": taps[-1], "last_payout_s": payout_s, "votes_again_s": back_s}
        has_missed_all = not self._report(fault, **times)["sockets_cut"]
        self.targets += (
            Target(f"slowest_tap_s of {fault}", taps[-1], FAULTS[fault]),
            Target(f"whether {fault} has met no phone", has_missed_all, 0),
        )
        await trio.sleep(RECOVERY_SECONDS)

    async def end(self) -> None:
        """End the game at one node, and wait until every phone has the podium."""
        await self._host.call(control.Submit((EndGame(),)))
        self._report("podium", seconds=await self._everyone(Guest.fetch_podium))

    @override
    def _report(self, phase: str, **values: object) -> Json:
        results = super()._report(phase, nodes=len(self._machines), **values)
        self.targets += (
            Target(f"{name} of {phase}", results.get(name, 0), 0) for name in NO_LOSSES
        )
        return results


async def _run(
    root: Path, options: argparse.Namespace, count: int, single: Json
) -> tuple[Json, list[Target]]:
    """Run `count` nodes. Return their costs, and the targets that apply to them."""
    with ExitStack() as stack:
        machines = [
            Machine(root, number, stack.enter_context(new_namespace()))
            for number in range(1, count + 1)
        ]
        hall = Hall(machines, options)
        try:
            code = await hall.open()
            backends = [Backend(Address(each.host, PORTS[0]), HEALTH_PORT) for each in machines]
            balancer = stack.enter_context(haproxy(None, PROXY_ADDRESS, backends))
            stack.callback(shutil.copy, balancer.log, root / "haproxy.log")
            async with trio.open_nursery() as nursery:
                await hall.seat([code], nursery)
                costs = await hall.play(single)
                for fault in FAULTS if count == NODES else ():
                    if fault in options.faults:
                        await hall.suffer(fault)
                await hall.end()
                nursery.cancel_scope.cancel()
        finally:
            for machine in machines:
                await machine.stop()
    return costs, hall.targets


async def measure(root: Path, options: argparse.Namespace) -> list[Target]:
    """Run a single node and then four, and return the targets that apply to `options`."""
    report("shortened", skipped=SKIPPED)
    # The bridge would otherwise change its MAC address with its ports.
    ip("link add name private address 02:00:00:00:00:01 type bridge", "link set private up")
    ip(f"addr add {BALANCER_HOST}/24 dev private")
    single, first_targets = await _run(root / "single", options, 1, {})
    ip("neigh flush dev private")  # The next host has the same IP address.
    _, targets = await _run(root / "cluster", options, NODES, single)
    return first_targets + targets
