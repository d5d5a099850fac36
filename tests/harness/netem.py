"""Emulate network delay and packet loss for any IP protocol, in a network namespace.

`enter_namespace` restarts the program in a new network namespace. There a TUN device passes IP
packets to a child process, which delays them, drops some, and sends the others back with source and
destination swapped. A packet sent to `REMOTE_HOST` thus arrives at `LOCAL_HOST` and appears to come
from `REMOTE_HOST`. This exposes the kernel's TCP to real packet loss.
"""

# mypy: disable-error-code="attr-defined"
# This module runs only on Linux, and uses functions that Windows lacks.

import contextlib
import os
import random
import select
import shutil
import socket
import struct
import sys
import time
from collections import deque
from collections.abc import Callable, Iterator
from pathlib import Path

LOCAL_HOST, REMOTE_HOST = "10.9.0.1", "10.9.0.2"
MTU_BYTES = 1280
PACKET_BYTES_MAX = 1500
IN_NAMESPACE_OPTION = "--inside"
# From linux/if_tun.h and linux/sockios.h.
_TUNSETIFF, _IFF_TUN_NO_PI = 0x400454CA, 0x1001
_SIOCSIFFLAGS, _SIOCSIFADDR, _SIOCSIFNETMASK, _SIOCSIFMTU = 0x8914, 0x8916, 0x891C, 0x8922
_IFF_UP = 1


def enter_namespace(module: str) -> None:
    """Re-execute `module` in a new network namespace, or return if that has been done.

    Raises:
        SystemExit: `unshare` or `/dev/net/tun` is unavailable.
    """
    if IN_NAMESPACE_OPTION in sys.argv:
        return
    unshare = shutil.which("unshare")
    if unshare is None or not os.access("/dev/net/tun", os.R_OK | os.W_OK):
        raise SystemExit(
            "this benchmark needs Linux with /dev/net/tun and `unshare` from util-linux"
        )
    python = [sys.executable, "-P", "-m", module]
    argv = ["unshare", "-rn", *python, IN_NAMESPACE_OPTION, *sys.argv[1:]]
    # crapssim installs a package named `tests`, which would otherwise hide ours.
    os.execve(unshare, argv, os.environ | {"PYTHONPATH": str(Path(__file__).parents[2])})


def _ioctl(file: int | socket.socket, request: int, argument: bytes) -> None:
    import fcntl  # Windows lacks it, and must get as far as the message in `enter_namespace`.

    fcntl.ioctl(file, request, argument)


def _bring_up(device: bytes, address: str = "") -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as control:
        if address:
            for request, value in ((_SIOCSIFADDR, address), (_SIOCSIFNETMASK, "255.255.255.0")):
                sockaddr = struct.pack("=HH4s8x", socket.AF_INET, 0, socket.inet_aton(value))
                _ioctl(control, request, struct.pack("=16s16s", device, sockaddr))
            _ioctl(control, _SIOCSIFMTU, struct.pack("=16si12x", device, MTU_BYTES))
        _ioctl(control, _SIOCSIFFLAGS, struct.pack("=16sH14x", device, _IFF_UP))


@contextlib.contextmanager
def emulated_path(one_way_seconds: float, loss: float) -> Iterator[None]:
    """Route `REMOTE_HOST` back to `LOCAL_HOST` with a fixed delay and random packet loss."""
    rng = random.Random(1)

    def reflect(packet: bytes) -> bytes | None:
        swapped = packet[:12] + packet[16:20] + packet[12:16] + packet[20:]
        return swapped if rng.random() >= loss else None

    with delay_device("netem", one_way_seconds, reflect):
        _bring_up(b"lo")
        _bring_up(b"netem", LOCAL_HOST)
        yield


@contextlib.contextmanager
def delay_device(
    name: str, seconds: float, rewrite: Callable[[bytes], bytes | None] = bytes
) -> Iterator[None]:
    """Create a TUN device that passes each IPv4 packet back to the kernel after `seconds`.

    `rewrite` may change a packet, or return None to drop it.
    """
    tun = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    _ioctl(tun, _TUNSETIFF, struct.pack("=16sH22x", name.encode(), _IFF_TUN_NO_PI))
    _bring_up(name.encode())
    child = os.fork()
    if not child:
        try:
            _delay_packets(tun, seconds, rewrite)
        finally:
            os._exit(0)
    try:
        yield
    finally:
        os.kill(child, 15)
        os.waitpid(child, 0)
        os.close(tun)


def _delay_packets(tun: int, seconds: float, rewrite: Callable[[bytes], bytes | None]) -> None:
    """Delay and rewrite the packets of the TUN device until the process is killed."""
    delayed: deque[tuple[float, bytes]] = deque()
    while True:
        timeout = max(0.0, delayed[0][0] - time.monotonic()) if delayed else None
        if select.select([tun], [], [], timeout)[0]:
            arrives_at = time.monotonic() + seconds
            with contextlib.suppress(BlockingIOError):
                while True:
                    packet = os.read(tun, PACKET_BYTES_MAX)
                    if packet[0] >> 4 == 4 and (rewritten := rewrite(packet)):
                        delayed.append((arrives_at, rewritten))
        now = time.monotonic()
        while delayed and delayed[0][0] <= now:
            os.write(tun, delayed.popleft()[1])
