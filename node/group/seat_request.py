"""This node's request for a seat at a peer's table, and its checks (PROTOCOL 15.5)."""

import logging

from msgspec.structs import replace

from consensus.crypto.signing import verify
from node.errors import OperatorError
from node.game.registry import missing_package, validate_params
from node.game.versions import NEWEST_RULES
from node.group.admission.refusals import refusal_text
from node.group.next_table.commands import TakeSeat
from node.group.next_table.downloads import Downloads
from node.group.next_table.facts import PeerLink
from node.group.open_group import OpenGroup
from node.group.presence import Presence, SignedRequest, game_digest
from node.group.rules_check import RulesCheck
from node.group.stored_tables import validate_member_list
from node.proofs.certified_state import FalseStateError
from node.proofs.checkpoint import Checkpoint, verify_checkpoint
from node.proofs.replay import RefutedError
from node.replica.genesis import Join, lobby_id_of
from node.results.stored_games import list_games
from node.storage.table_file import Table, params_of, sign_join
from node.texts import Text
from transport.link import NO_CHAIN

log = logging.getLogger(__name__)


class SeatRequest:
    """Writes the request to the peer that `Situation.inviter` names, and checks its answer.

    Attributes:
        secret: The secret of that peer's invite, or empty.
    """

    def __init__(self, group: OpenGroup, rules_check: RulesCheck) -> None:
        """Start without a secret."""
        self.secret = b""
        self._group, self._rules_check = group, rules_check
        self._downloads, self._has_game = Downloads(), b""

    def add_to(self, presence: Presence, link: PeerLink) -> Presence:
        """Return this node's presence for the inviter on `link`, with the signed request."""
        signed_for = lobby_id_of(self._group.id) if link.chain_id == NO_CHAIN else link.chain_id
        envelope = sign_join(self._group.player.keys, signed_for, Join(presence.sender.member))
        for answer in link.presence.answer if link.presence else ():
            if answer.game and not missing_package(answer.game):
                self._has_game = game_digest(answer.game)
        return replace(
            presence, requests=(SignedRequest(envelope),), secret=self.secret,
            fetch=self._downloads.request(link.identity), has_game=self._has_game,
        )  # fmt: skip

    def admission_by(self, inviter: bytes) -> Presence | None:
        """Return the presence of `inviter` if it says that its table has admitted this node.

        Raises `OperatorError` if it refuses, or if this node lacks its game.
        """
        presence = self._group.peers.presences().get(inviter)
        if presence is None or not presence.answer:
            return None
        (answer,) = presence.answer
        if answer.refusal:
            raise OperatorError(refusal_text(answer, presence.sender.member.nickname))
        if missing := missing_package(answer.game):
            raise OperatorError(missing)
        return presence if answer.members and presence.table else None

    async def check(self, admission: Presence) -> tuple[TakeSeat, Checkpoint | None] | None:
        """Check a result of `admission_by`, and return the command to move to its table.

        A table that continues a game comes with the checkpoint from which it starts. The result is
        None while that is being downloaded, so call this again after the next step.

        Raises:
            OperatorError: The table, its rules, its start or its list of members is invalid, or
                it has older rules and this node has not stored its game.
        """
        (signed,), (answer,) = admission.table, admission.answer
        table = Table(signed.descriptor, signed.accepts, signed.addresses)
        if problem := table.validate():
            raise OperatorError(f"the other computer sent an invalid table: {problem}")
        if table.descriptor.group != self._group.id:
            raise OperatorError("the other computer sent a table of another group")
        if table.descriptor.version != NEWEST_RULES and not self._has_stored_game_of(table):
            raise OperatorError(Text("join_older_game"))
        await self._rules_check.require_sound(table.descriptor.params)
        if problem := validate_params(params_of(table), len(table.descriptor.members)):
            raise OperatorError(f"cannot play with these rules: {problem}")
        checkpoint = None
        if table.descriptor.continues:
            if (data := self._download_start(table, admission)) is None:
                return None
            table, checkpoint = _with_start(table, data)
        validate_member_list(table, answer.members, self._group.identity)
        return TakeSeat(admission.sender.identity, table, answer.members), checkpoint

    def _has_stored_game_of(self, table: Table) -> bool:
        """Return True if this node has a table of the same game, with the same rules version.

        A result does not count, because any peer can send one.
        """
        descriptor = table.descriptor
        game = descriptor.group, descriptor.continues or table.chain_id
        return any(
            each.game == game and each.table and each.table.descriptor.version == descriptor.version
            for each in list_games(self._group.player.data_dir, self._group.results)
        )

    def _download_start(self, table: Table, admission: Presence) -> bytes | None:
        """Return the checkpoint from which `table` starts, or None until it has arrived."""
        asked = self._downloads.request(admission.sender.identity)
        if (data := self._downloads.fetch(admission, table.chain_id)) is not None:
            self._downloads.clear()
        elif asked != self._downloads.request(admission.sender.identity):
            self._group.wake()
        return data


def _with_start(table: Table, data: bytes) -> tuple[Table, Checkpoint]:
    """Return `table` with its start, and the checkpoint in `data`, which must prove that start."""
    try:
        checkpoint = verify_checkpoint(data, verify)
        return checkpoint.complete(table), checkpoint
    except FalseStateError as error:
        log.warning("refusing a table table=%s reason=%s", table.chain_id.hex(), error)
        raise OperatorError(Text("record_false")) from None
    except RefutedError as error:
        raise OperatorError(f"the other computer sent an invalid table: {error}") from None
