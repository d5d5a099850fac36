"""Warnings that two computers play with the same keys."""

from collections.abc import Callable, Collection

from node.group.admission.policy import Admission
from node.group.notices import Notices
from node.group.peers import Peers
from node.texts import Text

COPY_FOUND = Text("copy_found")


class CopyWarnings:
    """Keeps the warnings about copied keys while the node plays with one group."""

    def __init__(self, peers: Peers, admission: Admission, notices: Notices) -> None:
        """The warnings are published to `notices`."""
        self._peers, self._admission, self._notices = peers, admission, notices
        self._reports: dict[bytes, Text] = {}  # By the peer that sees a copy of this node.
        self._copied: dict[bytes, Text] = {}  # By the peer that this node sees twice.

    def update(
        self,
        copied: Collection[bytes],
        known_name: Callable[[bytes], str],
        inviter: bytes,
        *,
        has_met_copy: bool,
    ) -> None:
        """Warn the player if two computers share the player's own keys, or those of a peer.

        `copied` holds the identity keys of the peers that this node has seen on two computers. A
        peer may also report that this player's keys were copied. That cannot be checked, so it only
        causes a warning that names the reporting peer.

        Warnings remain while a link is down, because two computers with the same keys keep
        displacing each other's links. An unknown peer in `copied` is reported only if it has an
        invite and is waiting to join, because any stranger could otherwise claim a player's name.
        """
        self._copied = {k: text for k, text in self._copied.items() if k in copied}
        invited = {r.applicant.identity for r in self._admission.waiting if r.is_invited}
        for identity, presence in self._peers.presences().items():
            name = known_name(identity) or presence.sender.member.nickname
            is_trusted = known_name(identity) or identity == inviter
            if presence.sees_copy and is_trusted:
                self._reports[identity] = Text("copy_reported", {"name": name})
            else:
                self._reports.pop(identity, None)
            if identity in copied and (identity in invited or known_name(identity)):
                text = Text("copy_of_peer", {"name": name})
                self._copied.setdefault(identity, text)
        self._notices.warn_about("copied peer", next(iter(self._copied.values()), ""))
        report = next(iter(self._reports.values()), "")
        self._notices.warn_of_copy(COPY_FOUND if has_met_copy else report)
