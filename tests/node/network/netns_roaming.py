"""Child script: a laptop changes its IP address during a game in which only TCP is available.

`python -m tests.node.network.netns_roaming DIR` runs the nodes in `DIR/laptop` and `DIR/friend`,
each in its own network namespace. No link times out, and the script ends when `BLOCKS` more blocks
are final after the change.
"""

import socket
import subprocess
import sys
import time
from contextlib import closing
from pathlib import Path

from node.storage.journal import open_for_reading
from node.storage.store import STORE_FILE
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.node.processes import table_root
from tests.transport.udp.roaming import FIRST_IP, FRIEND, PORT, SECOND_IP, ip

BLOCKS = 5
SIMULTANEOUS_DIAL_SECONDS = 1
PROGRAM = (
    "from tests.namespaces import disable_link_timeouts; disable_link_timeouts(); "
    "from node.network import channel; "
    f"channel.SIMULTANEOUS_DIAL_SECONDS = {SIMULTANEOUS_DIAL_SECONDS}; "
    "from node.__main__ import main; main()"
)


def start_node(data_dir: Path) -> subprocess.Popen[bytes]:
    """Start a node with a bot. Its UDP port is already bound, so it can use only TCP."""
    args = ["run", "--data", str(data_dir), "--bot", "pass", "--pace", "0.5", "--exit-on-eof"]
    udp_socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    udp_socket.bind(("0.0.0.0", PORT))
    udp_socket.set_inheritable(True)  # The node inherits the socket, so the port stays bound.
    return subprocess.Popen(
        [sys.executable, "-c", PROGRAM, *args], stdin=subprocess.PIPE, close_fds=False
    )


def height(data_dir: Path) -> int:
    data_dir = table_root(data_dir)
    if not (data_dir / STORE_FILE).exists():
        return 0
    with closing(open_for_reading(data_dir)) as store:
        return store.final_height()


def wait_for_height(data_dir: Path, target: int) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while height(data_dir) < target:
        assert time.monotonic() < deadline, f"the chain stalled at block {height(data_dir)}"
        time.sleep(0.02)


def run_friend(data_dir: Path) -> None:
    """Run the node that keeps its address."""
    print("ready", flush=True)  # The parent can now move a veth device into this namespace.
    sys.stdin.readline()
    ip(f"addr add {FRIEND}/32 dev wire")
    ip("link set wire up")
    for address in (FIRST_IP, SECOND_IP):
        ip(f"route add {address} dev wire")
    with start_node(data_dir):
        sys.stdin.read()


def assign_address(address: str) -> None:
    ip(f"addr add {address}/24 dev wire")
    ip("route add default dev wire")


def run_laptop(root: Path) -> None:
    """Run the node that changes its address, and wait for the table to recover."""
    command = [
        "unshare",
        "-n",
        sys.executable,
        "-m",
        "tests.node.network.netns_roaming",
        str(root),
        "friend",
    ]
    laptop = root / "laptop"
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as friend:
        assert friend.stdin is not None
        assert friend.stdout is not None
        friend.stdout.readline()
        ip(f"link add wire type veth peer name wire netns {friend.pid}")
        ip("link set wire up")
        assign_address(FIRST_IP)
        print("go", file=friend.stdin, flush=True)
        with start_node(laptop) as laptop_node:
            assert laptop_node.stdin is not None
            wait_for_height(laptop, BLOCKS)
            # Wait until a possible simultaneous dial has been resolved.
            time.sleep(SIMULTANEOUS_DIAL_SECONDS)
            ip(f"addr del {FIRST_IP}/24 dev wire")
            time.sleep(0.2)
            assign_address(SECOND_IP)
            wait_for_height(laptop, height(laptop) + BLOCKS)
            laptop_node.stdin.close()
        friend.stdin.close()


if __name__ == "__main__":
    root = Path(sys.argv[1])
    if sys.argv[-1] == "friend":
        run_friend(root / "friend")
    else:
        run_laptop(root)
