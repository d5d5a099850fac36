"""A virtual machine with a real Linux kernel and a real bluetoothd, and no network device.

It has three serial ports: one to its controller, one to its system bus and one to a shell. The bus
and the programs that use it run outside, because software emulation is slow.
"""

import math
import socket
import subprocess
from collections.abc import AsyncIterator, Callable
from contextlib import ExitStack, asynccontextmanager, suppress
from pathlib import Path
from shlex import quote

import trio

from tests.bluetooth_lab.controller import COMMAND_PACKET, Air, Controller
from tests.bluetooth_lab.images import Image
from tests.transport.ble.virtual_radio import find_objects

QEMU = "qemu-system-x86_64"
OPTIONS = (
    "-accel", "tcg", "-m", "320", "-nodefaults", "-nic", "none", "-display", "none", "-no-reboot",
    "-append", "console=ttyS0 quiet panic=-1 mitigations=off no_timer_check",
    "-device", "virtio-serial", "-device", "virtconsole,chardev=hci,name=hci",
    "-device", "virtserialport,chardev=dbus,name=dbus",
    "-device", "virtserialport,chardev=shell,name=shell", "-mon", "monitor",
)  # fmt: skip
PORTS = ("hci", "dbus", "shell", "monitor")

Ports = dict[str, trio.SocketStream]


async def _request(port: trio.SocketStream, command: str, end: bytes = b"done\n") -> bytes:
    """Send a line, and return the answer up to `end`."""
    await port.send_all(f"{command}\n".encode())
    answer = b""
    while end not in answer:
        data = await port.receive_some()
        assert data, f"the virtual machine ended during {command!r}"
        answer += data
    return answer


async def _wait_for_state(ports: Ports, state: bytes) -> None:
    while state not in await _request(ports["monitor"], "info status", b"VM status"):  # noqa: ASYNC110
        await trio.sleep(0.2)


@asynccontextmanager
async def _qemu(image: Image, console: Path, *options: str) -> AsyncIterator[Ports]:
    """Run a virtual machine, and yield its ports once it can receive."""
    command = [QEMU, *OPTIONS, *options, "-serial", f"file:{console}"]
    command += ["-kernel", str(image.kernel), "-initrd", str(image.initramfs)]
    with ExitStack() as stack:
        pairs = {name: [*map(stack.enter_context, socket.socketpair())] for name in PORTS}
        for name, (_, inner) in pairs.items():
            command += ["-chardev", f"socket,id={name},fd={inner.fileno()}"]
        descriptors = [inner.fileno() for _, inner in pairs.values()]
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, pass_fds=descriptors)  # noqa: ASYNC220
        stack.enter_context(process)
        stack.callback(process.kill)
        ports = {}
        for name, (outer, inner) in pairs.items():
            inner.close()
            ports[name] = trio.SocketStream(trio.socket.from_stdlib_socket(outer))
        await _wait_for_state(ports, b"running")
        yield ports


async def save_snapshot(image: Image) -> None:
    """Boot the image and save its memory, from which each machine then starts in a few seconds."""
    unfinished = image.directory / "unfinished-snapshot"
    with trio.fail_after(600):
        async with _qemu(image, image.directory / "boot.log") as ports:
            await _request(ports["shell"], "true")
            await ports["monitor"].send_all(
                f'migrate "exec:cat >{quote(str(unfinished))}"\n'.encode()
            )
            await _wait_for_state(ports, b"postmigrate")
    for outdated in image.directory.glob("snapshot-*"):
        outdated.unlink()
    unfinished.rename(image.snapshot)


class Machine:
    """One computer's kernel, bluetoothd and controller. `bus` is the address of its system bus."""

    def __init__(self, air: Air, bus: str, log: Callable[[str], None]) -> None:
        self._bus = bus
        sender, self._for_kernel = trio.open_memory_channel[bytes](math.inf)
        self.controller = Controller(air, sender.send_nowait, log)
        self._forwarding = trio.CancelScope()

    async def run(self, image: Image, console: Path, task_status: trio.TaskStatus[None]) -> None:
        """Run the machine until cancelled. It has started when its adapter is on."""
        restore = ("-incoming", f"exec:cat {quote(str(image.snapshot))}")
        async with _qemu(image, console, *restore) as self._ports, trio.open_nursery() as tasks:
            self._tasks = tasks
            tasks.start_soon(self._send_to_kernel)
            tasks.start_soon(self._send_to_controller)
            await _request(self._ports["shell"], "attach_controller")
            await self._start_bluetoothd()
            task_status.started()

    async def restart_bluetoothd(self, signal: str) -> None:
        await _request(self._ports["shell"], f"stop_bluetoothd {signal}")
        self._forwarding.cancel()
        await _request(self._ports["shell"], "discard_bus_input")
        await self._start_bluetoothd()

    async def _start_bluetoothd(self) -> None:
        self._forwarding = trio.CancelScope()
        self._tasks.start_soon(self._forward_bus, self._forwarding)
        await _request(self._ports["shell"], "start_bluetoothd")
        while True:
            with suppress(ConnectionError):  # It has not reached the bus yet.
                if await find_objects(self._bus, "Powered"):
                    return
            await trio.sleep(0.5)

    async def _forward_bus(self, scope: trio.CancelScope) -> None:
        """Give one run of bluetoothd its connection to the bus."""

        async def copy(source: trio.SocketStream, sink: trio.SocketStream) -> None:
            async for data in source:
                await sink.send_all(data)

        path = self._bus.removeprefix("unix:path=").partition(",")[0]
        with scope:
            greeting = await self._ports["dbus"].receive_some()
            async with await trio.open_unix_socket(path) as bus, trio.open_nursery() as copies:
                await bus.send_all(greeting)
                copies.start_soon(copy, bus, self._ports["dbus"])
                copies.start_soon(copy, self._ports["dbus"], bus)

    async def _send_to_kernel(self) -> None:
        async for packet in self._for_kernel:
            await self._ports["hci"].send_all(packet)

    async def _send_to_controller(self) -> None:
        """Split the serial stream into packets (Bluetooth Core, Vol 4, Part A)."""
        buffer = b""
        async for data in self._ports["hci"]:
            buffer += data
            while buffer:
                header_bytes = 4 if buffer[0] == COMMAND_PACKET else 5
                size = header_bytes + int.from_bytes(buffer[3:header_bytes], "little")
                if len(buffer) < size:
                    break
                self.controller.from_host(buffer[:size])
                buffer = buffer[size:]
