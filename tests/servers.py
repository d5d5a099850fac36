"""Fixtures that run the servers of `tests/harness/servers.py` on loopback."""

import re
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.harness.ports import free_address, free_ports
from tests.harness.proxies import nginx_with
from tests.harness.servers import (
    BROKERS,
    LOOPBACK,
    USER,
    Authority,
    Server,
    mosquitto_with,
    running_coturn,
    running_mosquitto,
    running_server,
)
from transport.base import Address

SERVER_FIXTURES = frozenset({"authority", "coturn"})
"""A test that uses one of these, directly or through another fixture, needs the servers."""
DOCS = Path(__file__).parent.parent / "docs"


@contextmanager
def private_relay(authority: Authority, password: str) -> Iterator[Server]:
    """Run mosquitto behind nginx, with the two configuration files of the how-to guide.

    Only the paths and the listening addresses differ from the guide.
    """
    guide = (DOCS / "how-to/run-a-server.md").read_text("utf-8")
    assert f"mosquitto_passwd -c /etc/mosquitto/passwords {USER}" in guide
    broker = (DOCS / "server/relay-mosquitto.conf").read_text("utf-8")
    proxy = (DOCS / "server/relay-nginx.conf").read_text("utf-8")
    inner = free_address()
    broker = re.sub(r"/(etc|var/lib)/mosquitto/", "", broker).replace("8885", str(inner.port))
    with mosquitto_with(broker, inner, password):
        outer = free_address()
        certificate, _ = authority.issue(LOOPBACK)
        proxy = (
            proxy.replace("listen [::]:8884 ssl;", "")
            .replace("127.0.0.1:8885", str(inner))
            .replace("listen 8884", f"listen {outer}")
            .replace("/etc/letsencrypt/live/relay.example.org", str(certificate.parent))
        )
        with nginx_with(proxy, outer, f"wss://{USER}:{password}@{outer}") as server:
            yield server


@contextmanager
def running_tinyproxy(host: str, *settings: str) -> Iterator[Server]:
    """Run an HTTP proxy on a free port, with further lines for its configuration."""
    address = Address(host, *free_ports(1))
    with tempfile.TemporaryDirectory() as directory:
        lines = f"Listen {host}", f"Port {address.port}", "LogLevel Connect", *settings
        Path(directory, "proxy.conf").write_text("\n".join(lines) + "\n")
        command = ["tinyproxy", "-d", "-c", "proxy.conf"]
        with running_server(command, directory, address, f"http://{address}") as server:
            yield server


@pytest.fixture
def authority(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Authority:
    """A certificate authority that this test and its child processes trust."""
    authority = Authority(tmp_path / "authority")
    monkeypatch.setenv("SSL_CERT_FILE", str(authority.file))
    return authority


@pytest.fixture
def mosquitto(authority: Authority) -> Iterator[Server]:
    """A mosquitto broker on loopback."""
    with running_mosquitto(authority) as server:
        yield server


@pytest.fixture(params=BROKERS)
def each_broker(request: pytest.FixtureRequest, authority: Authority) -> Iterator[Server]:
    """Each of the two independent MQTT brokers in turn, on loopback."""
    with BROKERS[request.param](authority) as server:
        yield server


@pytest.fixture
def coturn() -> Iterator[Server]:
    """A STUN server on loopback."""
    with running_coturn(port=free_address().port) as server:
        yield server
