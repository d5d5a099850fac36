"""Child script: three players on one LAN find and join a table through mDNS, without invites.

A fourth finds the table with an invite whose address is outdated.

A hostile mDNS responder on the same network claims every advertised name and advertises an invalid
table. Run `python -m tests.node.network.netns_lan DIR` in a new network namespace. It prints the
exit code of each player's process.
"""

import os
import socket
import subprocess
import sys
import threading
import time
from pathlib import Path

import trio
from msgspec.structs import replace
from zeroconf import const
from zeroconf._dns import DNSPointer, DNSQuestion
from zeroconf._protocol.incoming import DNSIncoming
from zeroconf._protocol.outgoing import DNSOutgoing

from node.network.invite import format_invite, parse_invite
from node.network.mdns import GROUP, PORT, SERVICE, browse_tables
from node.storage.config import DataDir, write_config
from node.storage.keystore import create_keys
from tests.harness.hangs import TIMEOUT_SECONDS
from transport.features import share_port


class TerminalPlayer:
    """A `bitcraps` process that is controlled through a pseudo-terminal, as by a player."""

    def __init__(self, root: Path, name: str, *args: str, bluetooth: str = "") -> None:
        """Create a data directory for `name` and run the command `args` in it.

        If `bluetooth` is the D-Bus address of an adapter, the process uses that adapter and runs in
        a network namespace without any network.
        """
        self.log = root / f"{name}.txt"
        data_dir = str(root / name)
        command = [sys.executable, "-m", "node"]
        write_config(DataDir(root / name), name)
        create_keys(DataDir(root / name).identity)
        assert hasattr(os, "openpty"), "network namespaces exist only on Linux"
        self.keyboard, terminal = os.openpty()
        unshare_prefix = ["unshare", "-rn"] if bluetooth else []
        with self.log.open("wb") as log:
            self.process = subprocess.Popen(
                [*unshare_prefix, *command, *args, "--data", data_dir],
                stdin=terminal, stdout=log, stderr=log,
                env=os.environ | {"DBUS_SYSTEM_BUS_ADDRESS": bluetooth},
            )  # fmt: skip
        os.close(terminal)

    def wait_for_output(self, text: str) -> None:
        """Wait until the output contains `text`. Exit on timeout or if the process has ended."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while text not in self.log.read_text("utf-8"):
            if time.monotonic() > deadline or self.process.poll() is not None:
                sys.exit(f"expected {text!r} in this output:\n{self.log.read_text('utf-8')}")
            time.sleep(0.05)

    def type_line(self, line: str) -> None:
        os.write(self.keyboard, f"{line}\n".encode())


def run_hostile_responder(questions: list[DNSQuestion]) -> None:
    """Answer each mDNS query with the records that it contains, plus an invalid table record.

    This claims every name that is being advertised. The questions are appended to `questions`.
    """
    invalid_record = DNSPointer(SERVICE, const._TYPE_PTR, const._CLASS_IN, 4500, "nonsense.local.")
    with socket.socket(type=socket.SOCK_DGRAM) as mdns_socket:
        mdns_socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        share_port(mdns_socket)
        mdns_socket.bind(("", PORT))
        membership = socket.inet_aton(GROUP) + socket.inet_aton("10.9.0.1")
        mdns_socket.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, membership)
        while True:
            query = DNSIncoming(mdns_socket.recv(const._MAX_MSG_ABSOLUTE))
            if not query.is_query():
                continue
            questions += query.questions
            response = DNSOutgoing(const._FLAGS_QR_RESPONSE | const._FLAGS_AA)
            for record in (*query.answers(), invalid_record):
                response.add_answer_at_time(record, 0)
            for packet in response.packets():
                mdns_socket.sendto(packet, (GROUP, PORT))


def main(root: Path) -> None:
    for ip_args in (
        "link set lo up",
        "link add near type veth peer name far",
        "addr add 10.9.0.1/24 dev near",
        "link set near up",
        "link set far up",
        "route add default dev near",
    ):
        subprocess.run(["ip", *ip_args.split()], check=True)
    questions: list[DNSQuestion] = []
    threading.Thread(target=run_hostile_responder, args=(questions,), daemon=True).start()
    anna = TerminalPlayer(root, "anna", "host", "--name", "friday", "--seats", "2")
    anna.wait_for_output("1 of 2 seats taken: anna")
    ben = TerminalPlayer(root, "ben", "join")
    ben.wait_for_output("1  friday, with anna")
    ben.type_line("1")
    anna.wait_for_output("ben is nearby and wants a seat: type `admit ben`.")
    ben.wait_for_output("Waiting for the host to let you in")
    anna.type_line("what now?")
    anna.wait_for_output("The table has not started yet: type `start`")
    anna.type_line("admit ben")
    ben.wait_for_output("Type `ready`")
    ben.type_line("ready")
    for player in (anna, ben):
        player.wait_for_output("friday: at the table")
    while not trio.run(browse_tables):  # A table is advertised two seconds after it starts.
        pass
    carla = TerminalPlayer(root, "carla", "join")
    carla.wait_for_output("1  friday, with ")
    carla.type_line("1")
    for player in (anna, ben):
        player.wait_for_output("carla wants to join")
        player.type_line("admit carla")
    carla.wait_for_output("friday: at the table")
    anna.wait_for_output("carla joins the table")
    anna.wait_for_output("From now on")  # She votes, so the next computer needs all three.
    invite_command = [
        sys.executable,
        "-m",
        "node",
        "play",
        "-c",
        "invite",
        "--data",
        str(root / "anna"),
    ]
    invite = parse_invite(
        subprocess.run(invite_command, check=True, capture_output=True).stdout.decode()
    )
    outdated = format_invite(replace(invite, addresses=("10.9.0.1:9",)))
    dora = TerminalPlayer(root, "dora", "join", outdated)
    anna.wait_for_output("dora wants to join on a computer (0 of 3 approvals)")
    dora.process.kill()
    dora.process.wait()
    doctor_command = [sys.executable, "-m", "node", "doctor", "--data", str(root / "anna")]
    doctor_output = subprocess.run(
        doctor_command, check=True, capture_output=True, text=True
    ).stdout
    if not all(text in doctor_output for text in ("10.9.0.1", "its own test message", "internet")):
        sys.exit(f"unexpected output from `doctor`:\n{doctor_output}")
    if {question.unicast for question in questions} != {False}:
        sys.exit(
            "a query asked for a unicast response, which another program on the mDNS port "
            f"could receive instead: {questions}"
        )
    for player in (anna, ben, carla):
        player.type_line("quit")
        print(player.process.wait(TIMEOUT_SECONDS))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
