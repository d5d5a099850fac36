"""A road that takes its time and loses packets, the same for all protocols, in a network of its own.

`enter` starts the program again in a new network namespace. There a TUN device leads to a process that
holds every IP packet back, loses some, and sends the others back with their two addresses exchanged:
what is sent to `THERE` arrives `HERE`, as from there. So the kernel's own TCP meets real losses.
"""

import contextlib
import fcntl
import os
import random
import select
import shutil
import socket
import struct
import sys
import time
from collections import deque
from collections.abc import Iterator

HERE, THERE = "10.9.0.1", "10.9.0.2"
MTU_BYTES = 1280
PACKET_BYTES_MAX = 1500
INSIDE = "--inside"
# From linux/if_tun.h and linux/sockios.h.
_TUNSETIFF, _IFF_TUN_NO_PI = 0x400454CA, 0x1001
_SIOCSIFFLAGS, _SIOCSIFADDR, _SIOCSIFNETMASK, _SIOCSIFMTU = 0x8914, 0x8916, 0x891C, 0x8922
_IFF_UP = 1


def enter(module: str) -> None:
    """Return inside a new network namespace, in which only this program is; else say why not."""
    if INSIDE in sys.argv:
        return
    unshare = shutil.which("unshare")
    if unshare is None or not os.access("/dev/net/tun", os.R_OK | os.W_OK):
        raise SystemExit("this needs Linux with /dev/net/tun and `unshare` of util-linux")
    words = ["unshare", "-rn", sys.executable, "-m", module, INSIDE, *sys.argv[1:]]
    os.execv(unshare, words)


def _up(device: bytes, address: str = "") -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as control:
        if address:
            for request, value in ((_SIOCSIFADDR, address), (_SIOCSIFNETMASK, "255.255.255.0")):
                place = struct.pack("=HH4s8x", socket.AF_INET, 0, socket.inet_aton(value))
                fcntl.ioctl(control, request, struct.pack("=16s16s", device, place))
            fcntl.ioctl(control, _SIOCSIFMTU, struct.pack("=16si12x", device, MTU_BYTES))
        fcntl.ioctl(control, _SIOCSIFFLAGS, struct.pack("=16sH14x", device, _IFF_UP))


@contextlib.contextmanager
def road(one_way_seconds: float, loss: float) -> Iterator[None]:
    """Let `THERE` lead back `HERE` by a way that loses a share of all packets."""
    tun = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(tun, _TUNSETIFF, struct.pack("=16sH22x", b"road", _IFF_TUN_NO_PI))
    _up(b"lo")
    _up(b"road", HERE)
    child = os.fork()
    if not child:
        try:
            _carry(tun, one_way_seconds, loss)
        finally:
            os._exit(0)
    try:
        yield
    finally:
        os.kill(child, 15)
        os.waitpid(child, 0)
        os.close(tun)


def _carry(tun: int, one_way_seconds: float, loss: float) -> None:
    """Hold packets back, lose some, and turn the others round, until killed."""
    rng = random.Random(1)
    waiting: deque[tuple[float, bytes]] = deque()
    while True:
        wait = max(0.0, waiting[0][0] - time.monotonic()) if waiting else None
        if select.select([tun], [], [], wait)[0]:
            arrives_at = time.monotonic() + one_way_seconds
            with contextlib.suppress(BlockingIOError):
                while True:
                    packet = os.read(tun, PACKET_BYTES_MAX)
                    if packet[0] >> 4 == 4 and rng.random() >= loss:
                        turned = packet[:12] + packet[16:20] + packet[12:16] + packet[20:]
                        waiting.append((arrives_at, turned))
        now = time.monotonic()
        while waiting and waiting[0][0] <= now:
            os.write(tun, waiting.popleft()[1])
