"""A guest's end of the link to a node's gateway, without a browser."""

import os
import zlib

from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey

from consensus.encoding import digest
from node.network.site_link import guest_secret
from node.storage.keystore import Keys
from node.web.site.gateway import (
    GUEST_FRAME,
    GUEST_HEADER,
    HANDSHAKE,
    NODE_FRAME,
    FrameKind,
    guest_topic,
)
from transport.broker.session import BrokerSession
from transport.noise_psk import PskResponder

NODE, SEATED, UNSEATED = (Keys(bytes([number]) * 32) for number in (1, 2, 3))
GROUP_SECRET = bytes(range(16))
SECRET = guest_secret(GROUP_SECRET)
TOPIC = guest_topic(SECRET, NODE.identity.public_key)


class LinkClient:
    """The page's end of a link. It uses the responder's primitives, with the roles exchanged."""

    def __init__(self, keys: Keys = UNSEATED, claims: Keys | None = None, secret: bytes = SECRET):
        self.id, self.sent = os.urandom(8), 0
        self._ephemeral = X25519PrivateKey.generate()
        public = self._ephemeral.public_key().public_bytes_raw()
        prologue = NODE.identity.public_key + self.id
        noise = self._noise = PskResponder(digest("guest-link/psk", secret), prologue)
        noise._mix_hash(public)
        proof = (claims or keys).identity.public_key + keys.sign_link(noise.hash)
        sealed = noise._mix_key(public).encrypt(0, proof, noise.hash)
        noise._mix_hash(sealed)
        self.hello = GUEST_HEADER.pack(self.id, HANDSHAKE) + public + sealed
        self._inflater = zlib.decompressobj()

    async def connect(self, session: BrokerSession) -> LinkClient:
        self.session = session
        await session.subscribe(f"{TOPIC}/{self.id.hex()}")
        session.publish(TOPIC, self.hello)
        remote = (await session.receive())[1][4:36]
        self._noise._mix_key(remote)
        self._noise._mix_key(self._ephemeral.exchange(X25519PublicKey.from_public_bytes(remote)))
        self._receiving, self._sending = self._noise.split()
        return self

    def send(self, kind: FrameKind, content: bytes = b"/", request_id: int = -1) -> bytes:
        header = GUEST_FRAME.pack(kind, self.sent if request_id < 0 else request_id)
        record = self._sending.encrypt(self.sent, header + content)
        datagram = GUEST_HEADER.pack(self.id, self.sent) + record
        self.sent += 1
        self.session.publish(TOPIC, datagram)
        return datagram

    async def receive(self) -> list[tuple[int, bytes]] | None:
        """Return the kind and body of each frame in the next record, or None if it closes."""
        datagram = b""
        while (sequence := int.from_bytes(datagram[:4])) == HANDSHAKE or not datagram:
            _, datagram = await self.session.receive()
        if not (compressed := self._receiving.decrypt(sequence, datagram[4:])):
            return None
        data, frames = self._inflater.decompress(compressed), []
        while data:
            _, kind, size = NODE_FRAME.unpack_from(data)
            frames.append((kind, data[NODE_FRAME.size :][:size]))
            data = data[NODE_FRAME.size + size :]
        return frames
