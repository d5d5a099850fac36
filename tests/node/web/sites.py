"""Serves the static site on loopback."""

import ssl
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import override

import pytest

from node.network.site_link import site_link
from node.storage.internet import InternetSettings
from node.web.site.export import write_site
from tests.harness.servers import LOOPBACK, Authority
from tests.node.tables import INVITE

SHUTDOWN_POLL_SECONDS = 0.02


class FileHandler(SimpleHTTPRequestHandler):
    protocol_version = "HTTP/1.1"  # Otherwise each file costs two TLS handshakes.

    @override
    def handle(self) -> None:
        with suppress(OSError):  # Chromium rejects the certificate once before it accepts it.
            super().handle()


@contextmanager
def serving_site(authority: Authority, directory: Path) -> Iterator[str]:
    """Yield the address of a site that is served over https, below the root of its origin."""
    write_site(directory / "craps")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*authority.issue(LOOPBACK))
    handler = partial(FileHandler, directory=directory)
    with ThreadingHTTPServer((LOOPBACK, 0), handler) as server:
        server.socket = context.wrap_socket(
            server.socket, server_side=True, do_handshake_on_connect=False
        )
        threading.Thread(target=server.serve_forever, args=(SHUTDOWN_POLL_SECONDS,)).start()
        try:
            yield f"https://{LOOPBACK}:{server.server_port}/craps/"
        finally:
            server.shutdown()


@pytest.fixture
def site(authority: Authority, tmp_path: Path) -> Iterator[str]:
    with serving_site(authority, tmp_path / "www") as address:
        yield address


def dead_link(site: str) -> str:
    internet = InternetSettings(("wss://127.0.0.1:1",), (), site, bytes(16))
    return site_link(internet, INVITE.host, INVITE.secret)
