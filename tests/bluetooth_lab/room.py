"""A room of virtual machines, and the players who type at them."""

import os
import re
import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager
from functools import partial
from pathlib import Path
from typing import TextIO

import trio

from tests.bluetooth_lab.controller import Air
from tests.bluetooth_lab.images import Image
from tests.bluetooth_lab.machine import Machine
from tests.transport.ble.virtual_radio import system_bus

NAMES = ("anna", "ben", "carla", "dan")
OUTPUT_SECONDS = 150
"""How long a player waits for a line. The machines are emulated, and share a few cores."""


class Room:
    """A `Radio` of virtual machines. Its logs and data directories are in `directory`."""

    def __init__(self, air: Air, buses: list[str], directory: Path, log: TextIO) -> None:
        self.buses, self.directory = buses, directory
        self._air, self._log, self._opened_at = air, log, trio.current_time()
        self.machines = [
            Machine(air, bus, partial(self._log_radio, name))
            for name, bus in zip(NAMES, buses, strict=False)
        ]
        self.players = [Player(self, name, bus) for name, bus in zip(NAMES, buses, strict=False)]

    def _log_radio(self, name: str, text: str) -> None:
        print(f"{trio.current_time() - self._opened_at:7.2f} {name}: {text}", file=self._log)

    def note(self, text: str) -> None:
        """Add a line to the test's output and to the log of the radio."""
        print(f"{trio.current_time() - self._opened_at:7.2f} {text}", flush=True)
        self._log_radio("test", text)

    def separate(self, first: int, second: int) -> None:
        one, two = self.machines[first].controller, self.machines[second].controller
        self._air.out_of_range.append({one, two})
        one.lose(two)

    def reunite(self) -> None:
        self._air.out_of_range.clear()

    async def restart_bluetoothd(self, index: int, signal: str) -> None:
        await self.machines[index].restart_bluetoothd(signal)


class Player:
    """Runs `bitcraps` on one computer, with a terminal as its input and without any IP network."""

    def __init__(self, room: Room, name: str, bus: str) -> None:
        self.name, self._room, self._bus = name, room, bus
        self._output, self._position = room.directory / f"{name}.txt", 0
        self._running = ExitStack()

    def run(self, *arguments: str) -> None:
        """Start a command with `--bluetooth` in the player's data directory."""
        assert hasattr(os, "openpty"), "the lab runs only on Linux"
        self._keyboard, terminal = os.openpty()
        self._running.callback(os.close, self._keyboard)
        options = ("--bluetooth", "--data", self._room.directory / self.name)
        with self._output.open("ab") as output:
            self._position = len(self.output)
            self.process = subprocess.Popen(
                ["unshare", "--net", sys.executable, "-u", "-m", "node", *arguments, *options],
                stdin=terminal, stdout=output, stderr=output,
                env=os.environ | {"DBUS_SYSTEM_BUS_ADDRESS": self._bus},
            )  # fmt: skip
        os.close(terminal)
        self._running.enter_context(self.process)
        self._running.callback(self.process.kill)

    @property
    def output(self) -> str:
        """All that the player's commands have printed."""
        return self._output.read_text("utf-8", "replace")

    def type(self, line: str) -> None:
        self._room.note(f"{self.name} types {line!r}")
        os.write(self._keyboard, f"{line}\n".encode())

    async def expect(self, pattern: str) -> re.Match[str]:
        """Wait for a match of `pattern` that follows the previous match."""
        with trio.move_on_after(OUTPUT_SECONDS):
            while True:
                has_ended = self.process.poll() is not None
                if match := re.compile(pattern).search(self.output, self._position):
                    self._position = match.end()
                    self._room.note(f"{self.name} sees {match[0]!r}")
                    return match
                if has_ended:
                    break
                await trio.sleep(0.2)
        raise AssertionError(f"{self.name} did not see {pattern!r} in:\n{self.output[-1000:]}")

    async def wait_for_exit(self) -> None:
        await trio.to_thread.run_sync(self.process.wait, OUTPUT_SECONDS)
        self.kill()

    def kill(self) -> None:
        self._running.close()


@asynccontextmanager
async def open_room(image: Image, directory: Path, count: int) -> AsyncIterator[Room]:
    """Yield a room of `count` computers, all in range of each other and with their adapters on."""
    with ExitStack() as stack:
        buses = [stack.enter_context(system_bus()) for _ in range(count)]
        log = stack.enter_context((directory / "radio.log").open("w", 1, "utf-8"))
        async with trio.open_nursery() as nursery:
            room = Room(Air(nursery), buses, directory, log)
            with trio.fail_after(OUTPUT_SECONDS):
                async with trio.open_nursery() as boots:
                    for name, machine in zip(NAMES, room.machines, strict=False):
                        console = directory / f"{name}-console.log"
                        boots.start_soon(nursery.start, machine.run, image, console)
            for player in room.players:
                stack.callback(player.kill)
            room.note("the adapters are on")
            yield room
            nursery.cancel_scope.cancel()
