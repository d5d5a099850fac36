"""Guests without a browser, and the server through which guests reach a node."""

import json
from urllib.request import Request, urlopen

from consensus.encoding import digest
from node.game.operations import Operation
from node.lifecycle.open_table import OpenTable
from node.replica.genesis import Join
from node.replica.mempool import sign_action
from node.storage.keystore import Keys
from node.storage.table_file import member_of, sign_join


def start_guest_server(address: str) -> str:
    """Start the guest server through the owner's API, and return its loopback link."""
    base, _, secret = address.partition("#")
    request = Request(f"{base}api/v1/guests", b"", {"Authorization": f"Bearer {secret}"})
    with urlopen(request) as response:
        reply = json.load(response)
    port = reply["guest_address"].rpartition(":")[2]
    return f"http://127.0.0.1:{port}/#invite={reply['guest_invite']}"


class ScriptedGuest:
    """A member without a node that signs its own actions, as a guest's browser does."""

    def __init__(self, number: int, chain_id: bytes) -> None:
        """Derive the guest's keys and name from `number`."""
        self.keys = Keys(digest("bench", chr(number).encode()))
        self.name = f"guest {number}"
        self.chain_id = chain_id
        self._actions = 0

    @property
    def join(self) -> bytes:
        """The guest's signed join request."""
        return sign_join(self.keys, self.chain_id, Join(member_of(self.keys, self.name), guest=1))

    def sign(self, *operations: Operation) -> bytes:
        """Return the envelope of the guest's next action."""
        self._actions += 1
        signed = sign_action(self.keys.identity, self.chain_id, 0, self._actions, operations)
        return signed.envelope

    async def submit(self, table: OpenTable, *operations: Operation) -> None:
        """Forward the guest's next action to `table`, and assert success."""
        _, receipts = await table.runtime.forward(self.sign(*operations))
        assert not any(receipt.code for receipt in receipts), receipts
