"""Fixtures that run the servers of `bench/servers.py` on loopback, for tests of internet play."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from bench.servers import (
    BROKERS,
    Authority,
    Server,
    running_coturn,
    running_mosquitto,
)

SERVER_FIXTURES = frozenset({"authority", "coturn"})
"""A test that uses one of these, directly or through another fixture, needs the servers."""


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
    with running_coturn() as server:
        yield server
