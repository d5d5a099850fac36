"""Real servers for tests and benchmarks: two independent MQTT brokers and a STUN server.

Each context manager starts a server on an address of the current network namespace, waits until
it responds, and kills it on exit. `tests/servers.py` provides them as fixtures on loopback.
"""

import contextlib
import datetime as dt
import ipaddress
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from tests.harness.hangs import TIMEOUT_SECONDS
from transport.base import Address

LOOPBACK = "127.0.0.1"
USER = "player"
"""The user name at a broker that requires a password."""
POLL_SECONDS = 0.02
BINDING_REQUEST = bytes.fromhex("000100002112a442") + bytes(12)
PACKAGES = {
    "caddy": "caddy",
    "haproxy": "haproxy",
    "mosquitto": "mosquitto",
    "nats-server": "nats-server",
    "nginx": "nginx",
    "turnserver": "coturn",
}
"""The Debian package of each server program."""


def find_program(name: str) -> str | None:
    """Return the path of a server program. Debian puts some outside an ordinary user's PATH."""
    return shutil.which(name) or shutil.which(name, path="/usr/sbin:/usr/local/sbin")


def require_program(name: str) -> str:
    """Return the path of a server program, or raise FileNotFoundError."""
    if (path := find_program(name)) is None:
        raise FileNotFoundError(f"{name} not found: install the package {PACKAGES[name]}")
    return path


class Authority:
    """A certificate authority for tests.

    Attributes:
        file: Its certificate in PEM format. A client trusts it if `SSL_CERT_FILE` has this path.
    """

    def __init__(self, directory: Path) -> None:
        """Create a new authority whose files are kept in `directory`."""
        self._key = ec.generate_private_key(ec.SECP256R1())
        self._name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "BitCraps test CA")])
        directory.mkdir(parents=True, exist_ok=True)
        self.file = directory / "ca.pem"
        usage = x509.KeyUsage(
            digital_signature=True, key_cert_sign=True, crl_sign=True, content_commitment=False,
            key_encipherment=False, data_encipherment=False, key_agreement=False,
            encipher_only=False, decipher_only=False,
        )  # fmt: skip
        constraints = x509.BasicConstraints(ca=True, path_length=0)
        self.file.write_bytes(self._sign(self._name, self._key, constraints, usage))

    def issue(self, host: str) -> tuple[Path, Path]:
        """Return the files of a new certificate and of its key, for an IP address or a DNS name."""
        name: x509.GeneralName
        try:
            name = x509.IPAddress(ipaddress.ip_address(host))
        except ValueError:
            name = x509.DNSName(host)
        key = ec.generate_private_key(ec.SECP256R1())
        subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, host)])
        directory = Path(tempfile.mkdtemp(dir=self.file.parent))
        certificate_file, key_file = directory / "fullchain.pem", directory / "privkey.pem"
        certificate_file.write_bytes(self._sign(subject, key, x509.SubjectAlternativeName([name])))
        key_file.write_bytes(
            key.private_bytes(
                serialization.Encoding.PEM,
                serialization.PrivateFormat.PKCS8,
                serialization.NoEncryption(),
            )
        )
        return certificate_file, key_file

    def _sign(
        self, subject: x509.Name, key: ec.EllipticCurvePrivateKey, *critical: x509.ExtensionType
    ) -> bytes:
        start, end = dt.datetime(2020, 1, 1, tzinfo=dt.UTC), dt.datetime(2120, 1, 1, tzinfo=dt.UTC)
        builder = x509.CertificateBuilder(
            self._name, subject, key.public_key(), x509.random_serial_number(), start, end
        )
        for extension in critical:
            builder = builder.add_extension(extension, critical=True)
        # Python refuses a certificate without key identifiers.
        for identifier in (
            x509.SubjectKeyIdentifier.from_public_key(key.public_key()),
            x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key()),
        ):
            builder = builder.add_extension(identifier, critical=False)
        return builder.sign(self._key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


@dataclass(frozen=True, slots=True)
class Server:
    """A running server.

    Attributes:
        address: Where it listens.
        url: The value for `--relay`, with the password if there is one, or for `--stun`.
        process: Its process.
        log: The file with its output.
    """

    address: Address
    url: str
    process: subprocess.Popen[bytes]
    log: Path

    def kill(self) -> None:
        """Stop the server at once, as a crash would."""
        self.process.kill()
        self.process.wait()


def unused_port(host: str) -> int:
    """Return a port of `host` that is free now. Not every server can listen on port 0."""
    with socket.create_server((host, 0)) as probe:
        return int(probe.getsockname()[1])


def accepts_tcp(address: Address) -> bool:
    """Return True if a server accepts connections at `address`."""
    with contextlib.suppress(OSError), socket.create_connection(address, timeout=1):
        return True
    return False


def _answers_stun(address: Address) -> bool:
    with contextlib.suppress(OSError), socket.socket(type=socket.SOCK_DGRAM) as probe:
        probe.settimeout(0.1)
        probe.connect(address)
        probe.send(BINDING_REQUEST)
        return bool(probe.recv(2048))
    return False


@contextlib.contextmanager
def running_server(
    command: list[str], directory: str, address: Address, url: str,
    is_ready: Callable[[Address], bool] = accepts_tcp,
) -> Iterator[Server]:  # fmt: skip
    """Run `command` in `directory`, and yield the server once `is_ready(address)` is true."""
    log = Path(directory, "server.log")
    with log.open("wb") as output:
        process = subprocess.Popen(
            command, cwd=directory, stdin=subprocess.DEVNULL, stdout=output, stderr=output
        )
    server = Server(address, url, process, log)
    try:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not is_ready(address):
            is_starting = process.poll() is None and time.monotonic() < deadline
            assert is_starting, f"{command[0]} did not start:\n{log.read_text()}"
            time.sleep(POLL_SECONDS)
        yield server
    finally:
        server.kill()


def _broker_url(address: Address, password: str | None) -> str:
    return f"wss://{f'{USER}:{password}@' if password else ''}{address}/mqtt"


@contextlib.contextmanager
def mosquitto_with(config: str, address: Address, password: str | None = None) -> Iterator[Server]:
    """Run mosquitto with a configuration that makes it listen on `address`.

    With a password, the file `passwords` in the server's working directory has an entry for `USER`.
    """
    program = require_program("mosquitto")
    with tempfile.TemporaryDirectory() as directory:
        if password:
            command = ["mosquitto_passwd", "-b", "-c", "passwords", USER, password]
            subprocess.run(command, cwd=directory, check=True)
        # As root, mosquitto would change to a user that a user namespace does not have.
        Path(directory, "mosquitto.conf").write_text(f"user root\n{config}\n")
        url = _broker_url(address, password)
        with running_server([program, "-c", "mosquitto.conf"], directory, address, url) as server:
            yield server


def running_mosquitto(
    authority: Authority, host: str = LOOPBACK, port: int = 0, *, password: str | None = None
) -> contextlib.AbstractContextManager[Server]:
    """Run mosquitto with MQTT over secure WebSocket. Port 0 selects a free port."""
    address = Address(host, port or unused_port(host))
    certificate, key = authority.issue(host)
    lines = [
        "password_file passwords" if password else "allow_anonymous true",
        "set_tcp_nodelay true",
        "listener 0 mqtt.socket",  # Version 2.0.11 does not start with only a WebSocket listener.
        f"listener {address.port} {host}",
        "protocol websockets",
        "socket_domain ipv4",
        f"certfile {certificate}",
        f"keyfile {key}",
    ]
    return mosquitto_with("\n".join(lines), address, password)


@contextlib.contextmanager
def running_nats(
    authority: Authority, host: str = LOOPBACK, port: int = 0, *, password: str | None = None
) -> Iterator[Server]:
    """Run nats-server with MQTT 3.1.1 over secure WebSocket. Port 0 selects a free port."""
    program = require_program("nats-server")
    address = Address(host, port or unused_port(host))
    certificate, key = authority.issue(host)
    login = f'authorization {{ user: {USER}, password: "{password}" }}' if password else ""
    config = f"""
        server_name: test
        listen: "{host}:-1"
        jetstream {{ store_dir: "." }}
        mqtt {{ listen: "{host}:-1" }}
        websocket {{
            listen: "{address}"
            tls {{ cert_file: "{certificate}", key_file: "{key}" }}
        }}
        {login}
    """
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "nats.conf").write_text(config)

        def is_ready(_: Address) -> bool:
            return "Server is ready" in Path(directory, "server.log").read_text()

        command, url = [program, "-c", "nats.conf"], _broker_url(address, password)
        with running_server(command, directory, address, url, is_ready) as server:
            yield server


@contextlib.contextmanager
def running_coturn(host: str = LOOPBACK, port: int = 0) -> Iterator[Server]:
    """Run coturn as a STUN server over UDP. Port 0 selects a free port."""
    address = Address(host, port or unused_port(host))
    command = [
        require_program("turnserver"), "-n", "--stun-only", "--no-cli", "--no-tcp", "--no-tls",
        "--no-dtls", "--no-rfc5780", "--relay-threads=0", "--log-file=stdout", "--pidfile=pid",
        "--userdb=users", f"--listening-ip={host}", f"--relay-ip={host}",
        f"--listening-port={address.port}",
    ]  # fmt: skip
    with (
        tempfile.TemporaryDirectory() as directory,
        running_server(command, directory, address, str(address), _answers_stun) as server,
    ):
        yield server


BROKERS = {"mosquitto": running_mosquitto, "nats": running_nats}
