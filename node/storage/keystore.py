"""The key file: one 32-byte master secret from which a node derives its keys (PROTOCOL 3).

The consensus, dealing and link keys are separate from the identity key, so that a signature or key
agreement from one protocol cannot be replayed in another.
"""

import os
import re
from pathlib import Path
from typing import Annotated, Final

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF
from cryptography.hazmat.primitives.kdf.scrypt import Scrypt

from consensus.crypto.signing import (
    PROTOCOL_NAME,
    Domain,
    PublicKey,
    SigningKey,
    is_acceptable_key,
    verify,
)
from consensus.encoding import DecodeError, Record, decode_as, encode
from node import __version__
from node.errors import OperatorError, trying_to
from node.game.versions import NEWEST_RULES
from node.storage.files import (
    exists,
    make_private,
    read_checksummed,
    require_usable_disk,
    write_atomic,
)
from transport.link import NO_CHAIN, Credentials

VERSION = (NEWEST_RULES, *map(int, re.findall(r"\d+", __version__)[:3]))
"""The rules version and the three release numbers, which a node states in each link handshake."""
SECRET_BYTES = 32
LINK_SALT_BYTES = 16
KEY_FILE_BYTES_MAX = 4096
PASSPHRASE_CHARS_MAX = 1024
_FILE_TAG = "identity-file"
_PLAIN, _SCRYPT = 0, 1
_SCRYPT_COST = 2**15
"""The scrypt cost parameter N. With r = 8, each passphrase guess takes 32 MiB and about 0.1 s (RFC
7914 section 2).
"""


class _KeyFile(Record, frozen=True):
    version: Annotated[int, msgspec.Meta(ge=1, le=1)]
    scheme: Annotated[int, msgspec.Meta(ge=_PLAIN, le=_SCRYPT)]
    salt: Annotated[bytes, msgspec.Meta(max_length=16)]
    nonce: Annotated[bytes, msgspec.Meta(max_length=12)]
    secret: Annotated[bytes, msgspec.Meta(min_length=SECRET_BYTES, max_length=48)]


class Keys:
    """The private keys that a node derives from its 32-byte master secret with HKDF (RFC 5869)."""

    def __init__(self, master: bytes, link_salt: bytes = b"") -> None:
        """Derive all keys from `master`, which must be exactly 32 bytes long.

        `link_salt` goes into the key for link handshakes. It is random each time that a key file is
        loaded, so that peers can tell two running copies of the file apart.
        """
        assert len(master) == SECRET_BYTES, f"the master secret has {len(master)} bytes"
        self.master: Final = master
        self.identity: Final = SigningKey(self._derive(b"identity"))
        """The player's permanent signing key.

        It signs actions, join requests, acceptances of a new table's descriptor, and link
        handshakes.
        """
        self.consensus: Final = SigningKey(self._derive(b"consensus"))
        """The key that signs consensus votes and the messages of the dice beacon.

        Those messages are the headers of dealt secrets, acknowledgements of shares, and reveals of
        shares.
        """
        self.dealing_secret: Final = self._derive(b"dealing")
        dealing_key = X25519PrivateKey.from_private_bytes(self.dealing_secret)
        self.dealing_public: Final = dealing_key.public_key().public_bytes_raw()
        """The X25519 public key to which dealers encrypt this node's shares."""
        self.link_secret: Final = self._derive(b"link" + link_salt)
        """The Noise static key. A signature in each handshake binds it to the identity key."""
        self.storage_secret: Final = self._derive(b"storage", 64)
        """The 64-byte AES-SIV key that encrypts the secrets in the journal."""

    def _derive(self, purpose: bytes, size: int = 32) -> bytes:
        return HKDF(SHA256(), size, PROTOCOL_NAME, purpose).derive(self.master)

    def invite_secret(self, group: bytes, salt: bytes) -> bytes:
        """Derive the 16-byte secret that this node puts into its invites to `group`.

        A different `salt` gives a different secret.
        """
        return self._derive(b"invite" + group + salt, 16)

    def sign_link(self, handshake_hash: bytes) -> bytes:
        """Sign a handshake hash to prove that this identity owns the link (PROTOCOL 14)."""
        return self.identity.sign(_link_message(handshake_hash))


def verify_link_signature(key: bytes, handshake_hash: bytes, signature: bytes) -> bool:
    """Return True if `key` is a valid identity key and has signed this handshake hash."""
    return is_acceptable_key(key) and verify(
        PublicKey(key), _link_message(handshake_hash), signature
    )


def _link_message(handshake_hash: bytes) -> bytes:
    return PROTOCOL_NAME + bytes((Domain.LINK,)) + handshake_hash


def create_keys(path: Path, passphrase: str = "", *, master: bytes = b"") -> Keys:
    """Write a master secret to the private file `path`, and return its keys.

    The secret is random unless `master` gives it. It is encrypted unless `passphrase` is empty.

    Raises:
        OperatorError: The file exists, cannot be written or would not be private, or the
            passphrase is too long.
    """
    _check_passphrase(passphrase)
    require_usable_disk(path.parent)
    master = master or os.urandom(SECRET_BYTES)
    if passphrase:
        salt, nonce = os.urandom(16), os.urandom(12)
        ciphertext = _passphrase_cipher(passphrase, salt).encrypt(nonce, master, PROTOCOL_NAME)
        record = _KeyFile(1, _SCRYPT, salt, nonce, ciphertext)
    else:
        record = _KeyFile(1, _PLAIN, b"", b"", master)
    write_atomic(path, _FILE_TAG, encode(record), replace=False)
    return Keys(master, os.urandom(LINK_SALT_BYTES))


def is_encrypted(path: Path) -> bool:
    """Return True if the key file needs a passphrase. Raises `OperatorError` if unreadable."""
    return _read_key_file(path).scheme == _SCRYPT


def load_keys(path: Path, passphrase: str = "") -> Keys:
    """Read the key file at `path`. The passphrase is ignored if the file is not encrypted.

    Raises:
        OperatorError: The file is missing or corrupted, it cannot be made private, or the
            passphrase is missing or wrong.
    """
    record = _read_key_file(path)
    if record.scheme == _PLAIN:
        return Keys(record.secret, os.urandom(LINK_SALT_BYTES))
    if not passphrase:
        raise OperatorError(f"{path} is encrypted and needs a passphrase")
    _check_passphrase(passphrase)
    try:
        master = _passphrase_cipher(passphrase, record.salt).decrypt(
            record.nonce, record.secret, PROTOCOL_NAME
        )
    except InvalidTag:
        raise OperatorError(f"wrong passphrase for {path}") from None
    return Keys(master, os.urandom(LINK_SALT_BYTES))


def _read_key_file(path: Path) -> _KeyFile:
    with trying_to(f"read {path}"):
        if not exists(path):
            raise OperatorError(f"{path} does not exist", hint="create an identity with `init`")
    remedy = f"restore it from a backup, or rename the folder {path.parent} to be a new player"
    data = read_checksummed(path, _FILE_TAG, KEY_FILE_BYTES_MAX, remedy=remedy)
    try:
        record = decode_as(data, _KeyFile)
    except DecodeError as error:
        raise OperatorError(f"{path} is not an identity key file: {error}") from None
    sizes = (len(record.salt), len(record.nonce), len(record.secret))
    if sizes != ((16, 12, 48) if record.scheme == _SCRYPT else (0, 0, 32)):
        raise OperatorError(f"{path} is not an identity key file: unexpected field sizes {sizes}")
    make_private(path)  # Only now, because a link could lead to any file.
    return record


def _passphrase_cipher(passphrase: str, salt: bytes) -> ChaCha20Poly1305:
    return ChaCha20Poly1305(
        Scrypt(salt, length=32, n=_SCRYPT_COST, r=8, p=1).derive(passphrase.encode())
    )


def _check_passphrase(passphrase: str) -> None:
    if len(passphrase) > PASSPHRASE_CHARS_MAX:
        raise OperatorError(
            f"the passphrase has {len(passphrase)} characters; the limit is {PASSPHRASE_CHARS_MAX}"
        )


def credentials_of(keys: Keys, chain_id: bytes = NO_CHAIN) -> Credentials:
    """Return the credentials with which a node authenticates its links."""
    return Credentials(
        keys.link_secret,
        keys.identity.public_key,
        keys.sign_link,
        verify_link_signature,
        VERSION,
        chain_id,
    )
