"""Child script: `doctor` and `--relay-only` in homes behind real NATs.

Run `python -m tests.node.network.netns_privacy MODE DIR` in a new network namespace. The modes are:

- `doctor`: prints what `doctor` reports about the NAT in a cone, a symmetric and a TCP-only home.
- `hidden`: a relay-only player joins an ordinary one. Fails if his address shows anywhere.
"""

import json
import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from node.network import upnp
from tests.harness.homes import SERVER_IPS, Internet, emulated_internet, roll
from tests.harness.internet_tables import MANUAL_ROLL_RULES
from tests.harness.servers import Authority, running_coturn, running_mosquitto
from tests.node.processes import read_files

RELAY_PORT = 8884
COUNT_OTHER_PACKETS = f"""
table inet watch {{
  chain out {{
    type filter hook output priority filter;
    oifname "lo" accept; tcp dport {RELAY_PORT} accept; meta l4proto {{ tcp, udp }} counter;
  }}
}}
"""


def print_nat_kinds(internet: Internet, servers: list[str]) -> None:
    players = [internet.add_player(nat, nat) for nat in ("cone", "symmetric", "no-udp")]
    with ThreadPoolExecutor(len(players)) as pool:
        for output in pool.map(lambda player: player.run("doctor", "--json", *servers), players):
            checks = {check["name"]: check for check in map(json.loads, output.splitlines())}
            assert checks["relay"]["works"], checks
            print(checks["NAT"]["message"])


def check_address_stays_hidden(internet: Internet, servers: list[str]) -> None:
    anna, ben = (internet.add_player(name, "cone") for name in ("anna", "ben"))
    home = internet.homes[ben]
    subprocess.run([*home.prefix, "nft", "-f", "-"], input=COUNT_OTHER_PACKETS.encode(), check=True)
    # Anna's invite and announcements name an address that an ordinary node would dial.
    anna.start("host", "--seats", "2", "--public", SERVER_IPS[1], *servers, *MANUAL_ROLL_RULES)
    del os.environ[upnp.DISABLE_VARIABLE]  # Ben's router is in this namespace.
    ben.start("join", anna.wait_for_output(r"bitcraps\d+:\S+(?=\n)"), "--relay-only")
    anna.wait_for_link(ben, "broker")
    roll([anna, ben])
    assert ben.wait_for_view(bool).connections.count("relay") == 1
    status = anna.run("status")
    assert f"link    ben through relay {SERVER_IPS[0]} (no direct connection)" in status, status
    rules = subprocess.check_output([*home.prefix, "nft", "list", "ruleset"], text=True)
    assert "counter packets 0 " in rules, rules
    for path, data in read_files(anna.data_dir).items():
        assert home.lan_ip.encode() not in data, path
        assert home.public_ip.encode() not in data, path


def main(mode: str, root: Path) -> None:
    authority = Authority(root / "authority")
    os.environ["SSL_CERT_FILE"] = str(authority.file)
    with (
        emulated_internet(root) as internet,
        running_mosquitto(authority, SERVER_IPS[0], RELAY_PORT) as relay,
        running_coturn(SERVER_IPS[0]) as first,
        running_coturn(SERVER_IPS[1]) as second,
    ):
        servers = ["--relay", relay.url, "--stun", first.url, "--stun", second.url]
        {"doctor": print_nat_kinds, "hidden": check_address_stays_hidden}[mode](internet, servers)


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]))
