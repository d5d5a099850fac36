"""Which members have declined which join requests (PROTOCOL 15).

Declining is not replicated, and it does not prevent an admission. It hides a request, and lets the
node to which the applicant is connected tell them that they need not wait.
"""

from collections import defaultdict, deque
from collections.abc import Callable

from node.replica.membership import Membership

DECLINES_MAX = 64
"""Maximum number of stored declines of one member. The oldest is dropped first."""
PAYLOAD_BYTES = 33
"""One byte, which is 1 for a decline and 0 if the applicant asks again, and an identity key."""


class Declines:
    """The declines that this node has made or received. Everyone is named by their identity key."""

    def __init__(self, identity: bytes, broadcast: Callable[[bytes], None]) -> None:
        """Start with none. `broadcast` sends a payload to the other computers."""
        self._identity, self._broadcast = identity, broadcast
        self._by_member = defaultdict[bytes, deque[bytes]](lambda: deque(maxlen=DECLINES_MAX))

    def decline(self, applicant: bytes) -> None:
        """Decline a request for the local player."""
        self._publish(b"\x01" + applicant)

    def reopen(self, applicant: bytes) -> None:
        """Clear all declines of an applicant who has sent this node a new request."""
        if self.decliners(applicant):
            self._publish(b"\x00" + applicant)

    def _publish(self, payload: bytes) -> None:
        self.receive(self._identity, payload)
        self._broadcast(payload)

    def receive(self, member: bytes, payload: bytes) -> bool:
        """Apply a member's payload of `PAYLOAD_BYTES`. Return False if it is malformed."""
        kind, applicant = payload[0], payload[1:]
        if kind == 0:
            for decliner in self.decliners(applicant):
                self._by_member[decliner].remove(applicant)
        elif kind == 1 and applicant not in self._by_member[member]:
            self._by_member[member].append(applicant)
        return kind <= 1

    def decliners(self, applicant: bytes) -> set[bytes]:
        """Return the members who have declined an applicant."""
        return {member for member, declined in self._by_member.items() if applicant in declined}

    def refusal(
        self, applicant: bytes, membership: Membership, needed: int, inviter: bytes = b""
    ) -> str:
        """Return the sentence for an applicant whose request is declined, otherwise "".

        That takes the local player, the `inviter`, or so many validators that the others cannot
        give the `needed` approvals.
        """
        decliners = self.decliners(applicant)
        if not decliners:
            return ""
        others = {*map(membership.identity_of, membership.validator_slots)} - decliners
        if len(others) >= needed and not decliners & {self._identity, inviter}:
            return ""
        name = next(m.nickname for m in membership.members if m.identity in decliners)
        return f"{name} declined your request: ask them before you try again"
