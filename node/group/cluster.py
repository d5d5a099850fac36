"""What the unattended servers of one operator share, so that they serve one name (PROTOCOL 15.9).

They share the operator's decisions. Each subject has one, and the later of two counts. The roster
and the phones' addresses follow from them. This module reads no clock.
"""

import hmac
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from consensus.encoding import DecodeError, Record, encode
from node.errors import DiskError, OperatorError
from node.game.params import with_newest_rules
from node.group.presence import (
    DECISIONS_MAX,
    AddressRule,
    Choice,
    Decision,
    NextTerms,
    Presence,
    PublicLink,
    Removal,
    Terms,
)
from node.group.roster import Roster
from node.replica.genesis import MEMBERS_MAX
from node.storage.files import exists, read_record, write_atomic
from node.text_input import read_text

CLUSTER_SECRET_FILE = "cluster-secret"  # noqa: S105  (it is a file name)
"""Where the operator puts the secret in the data directory, unless an option names a file."""
SECRET_CHARS_MIN = 32
"""A validator that is not enrolled sees proofs, and could use them to guess a shorter secret."""
NODES_MAX = 4 * MEMBERS_MAX
"""The most nodes whose last game is stored. It leaves room for machines that have been retired."""
_FILE_BYTES_MAX = 1 << 20
_TAG = "cluster"


class _Stored(Record, frozen=True):
    decisions: tuple[Decision, ...] = ()
    last_games: tuple[tuple[bytes, bytes], ...] = ()


def read_secret(path: Path) -> bytes:
    """Return the cluster secret in a text file. Raises `OperatorError`."""
    try:
        secret = read_text(path, _FILE_BYTES_MAX).strip()
    except ValueError as error:
        raise OperatorError(f"cannot read the cluster secret in {path}: {error}") from None
    if len(secret) < SECRET_CHARS_MIN:
        raise OperatorError(
            f"the cluster secret in {path} has {len(secret)} characters, and needs at least "
            f"{SECRET_CHARS_MIN}",
            hint="make one with `openssl rand -hex 32`",
        )
    return secret.encode()


class Cluster:
    """Recognizes the other nodes of a cluster, and stores the decisions that they share.

    Attributes:
        key: Known only to the nodes that have the same secret, group and public address.
        decisions: The latest decision on each subject, oldest first.
        last_games: For each other node, the id of the last game at which it was with this one. A
            node that was down may still be there, and invite this one back after it has deleted
            the record of its votes.
    """

    def __init__(self, secret: bytes, group: bytes, url: str, path: Path) -> None:
        """Load the decisions from `path`. Raises `OperatorError` if that file is damaged."""
        self.key = hmac.digest(secret, encode((group, url)), "sha256")
        self._url, self._path = url, path
        try:
            stored = read_record(path, _TAG, _FILE_BYTES_MAX, _Stored) if exists(path) else None
        except DiskError:
            raise
        except OperatorError:
            raise OperatorError(
                f"the list of this cluster's decisions is damaged: delete {path}, and the other "
                "nodes send it again"
            ) from None
        self.decisions = () if stored is None else stored.decisions
        self.last_games = dict(() if stored is None else stored.last_games)

    def proof(self, identity: bytes) -> bytes:
        """Return what enrolls the node with this identity key, and no other."""
        return hmac.digest(self.key, encode(("enrolled", identity)), "sha256")

    def enrolls(self, presence: Presence) -> bool:
        """Return True if the sender of a presence, which its link has authenticated, belongs."""
        expected = self.proof(presence.sender.identity)
        return any(hmac.compare_digest(status.proof, expected) for status in presence.cluster)

    def choices[C: Choice](self, kind: type[C]) -> Iterator[C]:
        """Yield the valid choices of one kind, oldest first."""
        return (each.choice for each in self.decisions if isinstance(each.choice, kind))

    @property
    def code(self) -> bytes:
        """The secret in the phones' link, or empty until this node has heard of it."""
        return next((link.code for link in self.choices(PublicLink) if link.url == self._url), b"")

    @property
    def terms(self) -> Terms | None:
        """The terms of the next game, or None until this node has heard of them."""
        for choice in self.choices(NextTerms):  # It may have been stored before an update.
            with suppress(DecodeError):
                return replace(choice.terms, params=with_newest_rules(choice.terms.params))
        return None

    def set_host_choices(self, code: bytes, terms: Terms, now_ms: int) -> None:
        """Set the host's terms, and its link unless there is one. Raises `OperatorError`."""
        if not any(self.choices(PublicLink)):
            # This node may have lost its file, so any reset at another node must count as later.
            self.merge([Decision(0, PublicLink(self._url, code))])
        self.decide([PublicLink(self._url, self.code or code), NextTerms(terms)], now_ms)

    def decide(self, choices: Iterable[Choice], now_ms: int) -> None:
        """Store choices as later than all known ones, whatever the wall clock `now_ms` says.

        Raises `OperatorError`.
        """
        made = {decision.choice for decision in self.decisions}
        time_ms = max([now_ms, *(decision.time_ms + 1 for decision in self.decisions)])
        self.merge(Decision(time_ms, choice) for choice in choices if choice not in made)

    def merge(self, decisions: Iterable[Decision]) -> bool:
        """Store the decisions that are news, and return True if any is. Raises `OperatorError`."""
        if not (new := {*decisions}.difference(self.decisions)):
            return False
        ordered = sorted({*self.decisions, *new}, key=lambda each: (each.time_ms, encode(each)))
        latest = {_subject(decision.choice): decision for decision in ordered}
        lasting = [latest.pop(subject) for subject in (PublicLink, NextTerms) if subject in latest]
        others = [each for each in ordered if latest.get(_subject(each.choice)) is each]
        merged = (*lasting, *others[len(lasting) - DECISIONS_MAX :])
        if merged == self.decisions:
            return False
        self._store(merged, self.last_games)
        return True

    def note_present(self, nodes: Iterable[bytes], game: bytes) -> None:
        """Store that the nodes with these identity keys are at a game. Raises `OperatorError`."""
        if arrived := {node: game for node in nodes if self.last_games.get(node) != game}:
            others = {node: old for node, old in self.last_games.items() if node not in arrived}
            self._store(self.decisions, dict([*(others | arrived).items()][-NODES_MAX:]))

    def _store(self, decisions: tuple[Decision, ...], last_games: dict[bytes, bytes]) -> None:
        stored = _Stored(decisions, tuple(last_games.items()))
        write_atomic(self._path, _TAG, encode(stored), replace=True)
        self.decisions, self.last_games = decisions, last_games

    def changes(self, old: Roster, new: Roster) -> Iterator[Choice]:
        """Yield what the other nodes must learn when this node replaces its roster."""
        if new.public_salt != old.public_salt:
            yield PublicLink(self._url, new.public_salt)
        yield from (Removal(e, 0) for e in old.removed if not new.is_removed(e.identity))
        yield from (Removal(e, 1) for e in new.removed if not old.is_removed(e.identity))

    def with_removals(self, roster: Roster, own_identity: bytes) -> Roster:
        """Return the roster with the shared removals."""
        for choice in self.choices(Removal):
            entry = choice.entry
            if not choice.is_removed:
                roster = roster.cancel_removal(entry.identity)
            elif entry.identity != own_identity and not roster.is_removed(entry.identity):
                roster = roster.remove([entry])
        return roster


def _subject(choice: Choice) -> object:
    match choice:
        case Removal(entry):
            return entry.identity
        case AddressRule(address):
            return address
        case PublicLink() | NextTerms():
            return type(choice)
