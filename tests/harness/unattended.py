"""An unattended server as a process, and visitors who come, play one match and leave."""

import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

import trio

from netsim.tiers.node.browser import Json
from netsim.tiers.node.live_protocol import RefusedError
from node.game.craps.bets import CrapsBet
from node.game.operations import Operation, PlaceBet, Ready, Roll
from node.storage.app_settings import load_app_settings, update_app_settings
from node.storage.config import DataDir, write_config
from tests.harness.crowd_phones import Code, Guest
from tests.harness.ports import free_ports

ROOT = Path(__file__).parents[2]
SHORT_MATCH = ("--preset", "match", "--rule", "hands=1", "--rule", "betting_min_ms=0")
NO_COUNTDOWN = {"auto_start.COUNTDOWN_MS": 0}
RETRY_SECONDS = 0.05


class Server:
    """A running `bitcraps host --unattended`.

    Attributes:
        code: The loopback address of its guest server, and the secret in its link.
        link: The link that leads there.
    """

    def __init__(self, process: "subprocess.Popen[str]", data_dir: DataDir) -> None:
        """Wait until the process has printed its link."""
        assert process.stdout is not None
        self.process, line = process, process.stdout.readline()
        assert "#invite=" in line, f"the server has exited with {process.wait()}"
        port = load_app_settings(data_dir).guest_port
        self.code: Code = f"127.0.0.1:{port}", line.strip().rpartition("=")[2]
        self.link = "http://{}/#invite={}".format(*self.code)


@contextmanager
def unattended_server(
    root: Path, *options: str, waits_ms: Mapping[str, int] = NO_COUNTDOWN
) -> Iterator[Server]:
    """Run a server in the data directory `root`, and kill it on exit. Its log is `root.log`.

    `waits_ms` replaces constants of `node.group`, so that a caller need not wait for countdowns.
    """
    data_dir = DataDir(root)
    if not root.exists():
        write_config(data_dir, "Club", "127.0.0.1:0")
        update_app_settings(data_dir, guest_port=free_ports(1)[0])
    changes = (
        f"import node.group.{name.partition('.')[0]}; node.group.{name} = {value}"
        for name, value in waits_ms.items()
    )
    program = "\n".join((*changes, "from node.__main__ import main", "main()"))
    command = "host", "--unattended", "--exit-on-eof", "--data", str(root), *options
    with (
        root.with_suffix(".log").open("a") as log,
        subprocess.Popen(
            [sys.executable, "-P", "-c", program, *command], cwd=ROOT, encoding="utf-8",
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log,
        ) as process,
    ):  # fmt: skip
        try:
            yield Server(process, data_dir)
        finally:
            process.kill()


async def take_seat(guest: Guest) -> Json:
    """Ask for the next game if the last has ended, as the page does. Return the view in a seat."""
    phone = guest.phone
    view = await guest.see(lambda view: not view["ended"] or view["next_game"].get("phone_start"))
    if view["ended"]:
        with suppress(RefusedError):  # Another phone's tap has already started the game.
            await phone.tap_start(view["next_game"]["phone_start"]["id"])
    await guest.sit()
    return await guest.see()


async def play_to_the_end(guest: Guest) -> Json:
    """Play a match with `betting_min_ms=0` as fast as possible, and return the last view."""
    chain = (await guest.see())["chain"]
    while not (view := await guest.see())["ended"] and view["chain"] == chain:
        roll, own = view["rolls"] + 1, view["players"][str(view["me"])]
        taps: list[Operation] = [Ready(0, 0, roll)]
        if not own["bets"]:
            kind = CrapsBet.FIELD if guest.phone.document["point"] else CrapsBet.PASS
            taps.insert(0, PlaceBet(0, kind, 0, view["match"]["stake"], roll))
        if view["shooter"] == view["me"]:
            taps.append(Roll(0, roll))
        with suppress(RefusedError):  # The roll has come first.
            await guest.phone.submit(taps)
        with trio.move_on_after(RETRY_SECONDS):
            await guest.see(lambda view, roll=roll: view["rolls"] >= roll or view["ended"])
    return view


async def visit(guests: Sequence[Guest]) -> float:
    """Let phones come, play one match and leave. Return the seconds until all had a seat."""
    start = trio.current_time()
    async with trio.open_nursery() as phones:
        for guest in guests:
            phones.start_soon(guest.phone.run)
        async with trio.open_nursery() as seating:
            for guest in guests:
                seating.start_soon(take_seat, guest)
        seconds = trio.current_time() - start
        async with trio.open_nursery() as playing:
            for guest in guests:
                playing.start_soon(play_to_the_end, guest)
        await guests[0].fetch_podium()
        phones.cancel_scope.cancel()
    return seconds
