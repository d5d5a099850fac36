"""Child script: search for tables where each mDNS record arrives in a datagram of its own.

A repeater between two networks may regroup the records. Run this in a new network namespace. It
prints the names of the tables that it finds.
"""

import socket
import threading

import trio
from zeroconf import ServiceInfo, const
from zeroconf._protocol.incoming import DNSIncoming
from zeroconf._protocol.outgoing import DNSOutgoing

from node.network.invite import Invite, format_invite
from node.network.mdns import GROUP, PORT, SERVICE, browse_tables
from node.storage.keystore import Keys
from tests.harness.homes import ip
from transport.features import share_port

HOST = "10.9.0.1"


def answer_queries(repeater: socket.socket) -> None:
    key = Keys(bytes(32)).identity.public_key
    invite = format_invite(Invite(bytes(16), key, b"", (f"{HOST}:7000",)))
    info = ServiceInfo(
        SERVICE, f"a.{SERVICE}", port=7_000, parsed_addresses=[HOST], server="a.local.",
        properties={"invite": invite, "table": "friday", "member": "anna"},
    )  # fmt: skip
    records = info.dns_pointer(), info.dns_service(), info.dns_text(), *info.dns_addresses()
    while True:
        if DNSIncoming(repeater.recv(const._MAX_MSG_ABSOLUTE)).is_query():
            for record in records:
                response = DNSOutgoing(const._FLAGS_QR_RESPONSE | const._FLAGS_AA)
                response.add_answer_at_time(record, 0)
                repeater.sendto(response.packets()[0], (GROUP, PORT))


def main() -> None:
    ip("link set lo up", "link add near type veth peer name far", "link set far up")
    ip(f"addr add {HOST}/24 dev near", "link set near up", "route add default dev near")
    repeater = socket.socket(type=socket.SOCK_DGRAM)
    share_port(repeater)
    repeater.bind(("", PORT))
    threading.Thread(target=answer_queries, args=(repeater,), daemon=True).start()
    print(*(table.name for table in trio.run(browse_tables)))


if __name__ == "__main__":
    main()
