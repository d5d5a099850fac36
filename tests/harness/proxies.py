"""Real reverse proxies, with the configurations in `docs/server`.

Only the name, the addresses, the certificate, the user and the cache's directory differ from those
files.
"""

import re
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import NamedTuple

from tests.harness.servers import Authority, Server, require_program, running_server
from transport.base import Address

SERVER_FILES = Path(__file__).parents[2] / "docs/server"
NAME, UPSTREAM = "craps.example.org", "127.0.0.1:7777"
CACHE = "/var/cache/bitcraps"
LOGIN = "team:dice"
"""The user and the password that a proxy `with_password` asks for."""
BCRYPT_LOGIN = "team $2b$04$dQiEc6IPOEtvtkQdCnHFNuB4OvCFplOcobNOcKz/O.iESfLQ2TqRW"
NGINX_CONFIG = """
    daemon off; master_process off; user root; pid nginx.pid;
    events {{ worker_connections 40000; }}
    http {{
        access_log off; client_body_temp_path tmp; proxy_temp_path tmp;
        fastcgi_temp_path tmp; scgi_temp_path tmp; uwsgi_temp_path tmp;
        {server}
    }}
"""
"""Replaces Debian's `nginx.conf`, so that nginx is one process and writes only to its directory."""


def _from_guide(file: str, port: int) -> str:
    text = (SERVER_FILES / file).read_text("utf-8")
    return text.replace(UPSTREAM, f"127.0.0.1:{port}").replace(CACHE, "cache")


@contextmanager
def nginx_with(server: str, address: Address, url: str) -> Iterator[Server]:
    """Run nginx with a `server` block that makes it listen on `address`."""
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "nginx.conf").write_text(NGINX_CONFIG.format(server=server))
        command = [require_program("nginx"), "-p", directory, "-c", "nginx.conf", "-e", "stderr"]
        with running_server(command, directory, address, url) as running:
            yield running


@contextmanager
def nginx_proxy(
    authority: Authority,
    address: Address,
    port: int,
    edit: Callable[[str], str] = str,
    *,
    with_password: bool = False,
) -> Iterator[Server]:
    """Serve the loopback `port` at `address`, after `edit` has changed the configuration."""
    certificate, _ = authority.issue(address.host)
    server = (
        edit(_from_guide("nginx.conf", port))
        .replace("listen 443", f"access_log server.log; listen {address}")
        .replace(f"/etc/letsencrypt/live/{NAME}", str(certificate.parent))
    )
    if with_password:
        (users := certificate.with_name("users")).write_text(LOGIN.replace(":", ":{PLAIN}"))
        login = f"auth_basic table; auth_basic_user_file {users};"
        server = server.replace("location / {", f"location / {{ {login}")
    with nginx_with(server, address, f"https://{address}") as running:
        yield running


def nginx_without_tls(address: Address, port: int) -> AbstractContextManager[Server]:
    """Serve the loopback `port` at `address`, and leave the cores to the node and its clients."""
    server = re.sub("ssl_certificate.*", "", _from_guide("nginx.conf", port))
    return nginx_with(server.replace("443 ssl", str(address)), address, f"http://{address}")


@contextmanager
def caddy_proxy(
    authority: Authority, address: Address, port: int, *, with_password: bool = False
) -> Iterator[Server]:
    """Serve the loopback `port` at `address`, and log the requests."""
    certificate, key = authority.issue(address.host)
    head = f"https://{address} {{\nbind {address.host}\ntls {certificate} {key}\nlog"
    if with_password:
        head += f"\nbasicauth {{\n{BCRYPT_LOGIN}\n}}"
    site = _from_guide("Caddyfile", port).replace(f"{{$DOMAIN:{NAME}}} {{", head)
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "Caddyfile").write_text(f"{{\nadmin off\nauto_https off\n}}\n{site}")
        homes = (f"XDG_{kind}_HOME={directory}" for kind in ("DATA", "CONFIG"))
        command = ["env", *homes, require_program("caddy"), "run"]
        with running_server(command, directory, address, f"https://{address}") as running:
            yield running


class Backend(NamedTuple):
    """A node behind HAProxy: its server for phones, and the port of `/health` on that host."""

    guests: Address
    health_port: int


@contextmanager
def haproxy(
    authority: Authority | None, address: Address, backends: Sequence[Backend]
) -> Iterator[Server]:
    """Serve up to four nodes at `address`. Without an `authority`, there is no TLS."""

    def server_line(line: re.Match[str]) -> str:
        if (number := int(line["number"])) > len(backends):
            return ""
        guests, health_port = backends[number - 1]
        options = line["options"].replace("port 9777", f"port {health_port}")
        return f"{line['name']} {guests}{options}"

    config = (SERVER_FILES / "haproxy.cfg").read_text("utf-8")
    config = re.sub(
        r"(?P<name>server \w+) 10.0.0.(?P<number>\d):7777(?P<options>.*)", server_line, config
    )
    config = re.sub("(user|group) haproxy", "", config).replace("bind :443", f"bind {address}")
    with tempfile.TemporaryDirectory() as directory:
        if authority is None:
            config, url = re.sub(" ssl crt .*", "", config), f"http://{address}"
        else:
            pem = b"".join(file.read_bytes() for file in authority.issue(address.host))
            Path(directory, f"{NAME}.pem").write_bytes(pem)
            config, url = config.replace("/etc/haproxy", directory), f"https://{address}"
        Path(directory, "haproxy.cfg").write_text(config)
        command = [require_program("haproxy"), "-db", "-f", "haproxy.cfg"]
        with running_server(command, directory, address, url) as running:
            yield running
