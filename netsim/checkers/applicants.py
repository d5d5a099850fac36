"""The accounting checker's own record of the join requests at one table (PROTOCOL 13.3)."""

from typing import Any, NamedTuple, cast

from consensus import encoding
from consensus.crypto.signing import parse_envelope
from netsim.checkers.dice_reference import tagged_hash
from netsim.checkers.invariants import InvariantViolationError


class RequestModel(NamedTuple):
    """A join request's id, and the applicant's identity key and role."""

    id: bytes
    identity: bytes
    is_guest: bool


class JoinRequestLog:
    """Keeps each approved request, because a later approval may contain only its id."""

    def __init__(self) -> None:
        """Start without requests."""
        self._requests: dict[bytes, RequestModel] = {}

    def read(self, player: int, join: bytes) -> RequestModel:
        """Return the request that `player` has approved. `join` is the signed request or its id."""
        request_id = join
        if len(join) != 32:
            member, is_guest, _proof = cast("Any", encoding.decode(parse_envelope(join).payload))
            identity, *keys, nickname, _binding = member
            fields = identity, nickname, *keys, is_guest
            request_id = tagged_hash(b"join-request", encoding.encode(fields))
            self._requests[request_id] = RequestModel(request_id, identity, bool(is_guest))
        if request_id not in self._requests:
            raise InvariantViolationError(f"validity: player {player} approved an unknown request")
        return self._requests[request_id]
