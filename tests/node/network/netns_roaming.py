"""A laptop that changes its network while its table plays, where only TCP gets through.

`python -m tests.node.network.netns_roaming DIR` runs the nodes of the folders `laptop` and `friend` in `DIR`, each in a
network namespace of its own, and prints how many seconds no block was final after the change.
"""

import socket
import subprocess
import sys
import time
from contextlib import closing
from pathlib import Path

from node.network.channel import RACE_SECONDS
from node.storage.journal import open_to_read
from node.storage.store import STORE_FILE
from tests.transport.udp.roaming import AT_HOME, FRIEND, ON_THE_WAY, PORT, ip

BLOCKS = 5
SECONDS_MAX = 60


def node(folder: Path) -> "subprocess.Popen[bytes]":
    """Run a node whose port takes no datagrams."""
    words = ["run", "--data", str(folder), "--bot", "pass", "--pace", "0.1", "--leash"]
    taken = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    taken.bind(("0.0.0.0", PORT))
    taken.set_inheritable(True)  # as long as the node runs
    return subprocess.Popen(
        [sys.executable, "-m", "node", *words], stdin=subprocess.PIPE, close_fds=False
    )


def height(folder: Path) -> int:
    if not (folder / STORE_FILE).exists():
        return 0
    with closing(open_to_read(folder)) as store:
        return store.final_height()


def wait_for(folder: Path, wanted: int) -> None:
    end = time.monotonic() + SECONDS_MAX
    while height(folder) < wanted:
        assert time.monotonic() < end, f"block {height(folder)} and no more"
        time.sleep(0.02)


def be_friend(folder: Path) -> None:
    """Be the host that stays where it is."""
    print("here", flush=True)  # a namespace that the other can put a wire into
    sys.stdin.readline()
    ip(f"addr add {FRIEND}/32 dev wire")
    ip("link set wire up")
    for place in (AT_HOME, ON_THE_WAY):
        ip(f"route add {place} dev wire")
    with node(folder):
        sys.stdin.read()


def move_to(place: str) -> None:
    ip(f"addr add {place}/24 dev wire")
    ip("route add default dev wire")


def be_laptop(folder: Path) -> None:
    """Be the host that moves."""
    words = [
        "unshare",
        "-n",
        sys.executable,
        "-m",
        "tests.node.network.netns_roaming",
        str(folder),
        "friend",
    ]
    laptop = folder / "laptop"
    with subprocess.Popen(
        words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as friend:
        assert friend.stdin is not None
        assert friend.stdout is not None
        friend.stdout.readline()
        ip(f"link add wire type veth peer name wire netns {friend.pid}")
        ip("link set wire up")
        move_to(AT_HOME)
        print("go", file=friend.stdin, flush=True)
        with node(laptop) as here:
            assert here.stdin is not None
            wait_for(laptop, BLOCKS)
            time.sleep(RACE_SECONDS)  # a link that has just begun may be one of two
            ip(f"addr del {AT_HOME}/24 dev wire")
            time.sleep(0.2)
            move_to(ON_THE_WAY)
            began, last = time.monotonic(), height(laptop)
            wait_for(laptop, last + BLOCKS)
            print(time.monotonic() - began)
            here.stdin.close()
        friend.stdin.close()


if __name__ == "__main__":
    root = Path(sys.argv[1])
    if sys.argv[-1] == "friend":
        be_friend(root / "friend")
    else:
        be_laptop(root)
