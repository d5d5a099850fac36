"""Three people on one network, in a namespace of their own: nobody sends an invite to anybody.

Somebody else there claims every name that is announced, and announces what is no table.
`python -m tests.node.network.netns_lan FOLDER` prints what each of them read.
"""

import os
import pty
import socket
import subprocess
import sys
import threading
import time
from pathlib import Path

import trio
from zeroconf import const
from zeroconf._dns import DNSPointer, DNSQuestion
from zeroconf._protocol.incoming import DNSIncoming
from zeroconf._protocol.outgoing import DNSOutgoing

from node.network.mdns import GROUP, PORT, SERVICE, browse_tables

SECONDS_MAX = 60


class Person:
    """Somebody at a terminal, with a node in a folder."""

    def __init__(self, folder: Path, name: str, *words: str, bluetooth: str = "") -> None:
        """Let a command run; with the bus of an adapter it is at a computer without any network."""
        self.log = folder / f"{name}.txt"
        home = str(folder / name)
        command = [sys.executable, "-m", "node"]
        init = [*command, "init", "--data", home, "--nickname", name]
        subprocess.run(init, check=True, capture_output=True)
        self.keyboard, terminal = pty.openpty()
        alone = ["unshare", "-rn"] if bluetooth else []
        with self.log.open("wb") as log:
            self.process = subprocess.Popen(
                [*alone, *command, *words, "--data", home], stdin=terminal, stdout=log, stderr=log,
                env=os.environ | {"DBUS_SYSTEM_BUS_ADDRESS": bluetooth},
            )  # fmt: skip
        os.close(terminal)

    def reads(self, text: str) -> None:
        """Wait until the terminal shows a text."""
        ends_at = time.monotonic() + SECONDS_MAX
        while text not in self.log.read_text("utf-8"):
            if time.monotonic() > ends_at or self.process.poll() is not None:
                sys.exit(f"not there: {text!r} in\n{self.log.read_text('utf-8')}")
            time.sleep(0.05)

    def types(self, line: str) -> None:
        os.write(self.keyboard, f"{line}\n".encode())


def lie(questions: list[DNSQuestion]) -> None:
    """Answer all that is said with the same, as one's own, and with a table that has no name."""
    nonsense = DNSPointer(SERVICE, const._TYPE_PTR, const._CLASS_IN, 4500, "nonsense.local.")
    with socket.socket(type=socket.SOCK_DGRAM) as stranger:
        stranger.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        stranger.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        stranger.bind(("", PORT))
        member = socket.inet_aton(GROUP) + socket.inet_aton("10.9.0.1")
        stranger.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, member)
        while True:
            heard = DNSIncoming(stranger.recv(const._MAX_MSG_ABSOLUTE))
            if not heard.is_query():
                continue
            questions += heard.questions
            answer = DNSOutgoing(const._FLAGS_QR_RESPONSE | const._FLAGS_AA)
            for record in (*heard.answers(), nonsense):
                answer.add_answer_at_time(record, 0)
            for packet in answer.packets():
                stranger.sendto(packet, (GROUP, PORT))


def main(folder: Path) -> None:
    for words in (
        "link set lo up",
        "link add near type veth peer name far",
        "addr add 10.9.0.1/24 dev near",
        "link set near up",
        "link set far up",
        "route add default dev near",
    ):
        subprocess.run(["ip", *words.split()], check=True)
    questions: list[DNSQuestion] = []
    threading.Thread(target=lie, args=(questions,), daemon=True).start()
    anna = Person(folder, "anna", "host", "--name", "friday", "--seats", "2")
    anna.reads("1 of 2 seats taken: anna")
    ben = Person(folder, "ben", "join")
    ben.reads("1  friday, where anna sits")
    ben.types("1")
    anna.reads("ben is near by and asks for a seat: type `admit ben`.")
    ben.reads("the host decides")
    anna.types("what now?")
    anna.reads("The table has not begun yet.")
    anna.types("admit ben")
    for person in (anna, ben):
        person.reads("friday: at the table")
    while not trio.run(browse_tables):  # a table is announced two seconds after it began
        pass
    carla = Person(folder, "carla", "join")
    carla.reads("1  friday, where ")
    carla.types("1")
    asked, other = (ben, anna) if "where ben" in carla.log.read_text("utf-8") else (anna, ben)
    for person in (asked, other):  # the word of one brings the question to all
        person.reads("carla asks to join")
        person.types("admit carla")
    carla.reads("friday: at the table")
    checked = [sys.executable, "-m", "node", "doctor", "--data", str(folder / "anna")]
    told = subprocess.run(checked, check=True, capture_output=True, text=True).stdout
    if not all(text in told for text in ("10.9.0.1", "same network are found", "elsewhere")):
        sys.exit(f"the doctor says\n{told}")
    if {question.unicast for question in questions} != {False}:
        sys.exit(f"an answer to one alone may reach another program on that port: {questions}")
    for person in (anna, ben, carla):
        person.types("quit")
        print(person.process.wait(SECONDS_MAX))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
