"""Planted bugs in the rules for founding tables, for moves and for admission (PROTOCOL 15)."""

from collections.abc import Callable
from typing import Any

from msgspec.structs import replace

from consensus.crypto.signing import verify
from netsim.runner.patcher import Patcher
from node.game.params import decode_params, encode_params
from node.group.admission.policy import Admission
from node.group.next_table import lobby_screen
from node.group.next_table.lobby import Lobby, Screen
from node.group.next_table.machine import Change
from node.group.next_table.move import Move
from node.group.next_table.signatures import Signatures
from node.group.next_table.situation import Situation
from node.group.roster import Entry, Roster
from node.proofs.checkpoint import verify_checkpoint
from node.replica.membership import Membership
from node.storage.table_file import Table
from tests.planted.declaration import Bug

GROUP_SCENARIO = "groups"
SEEDS = 60
_OWNERS = Lobby, Admission, Membership, Roster, Situation, Change, Move, lobby_screen


def _bug(name: str, rule: str, description: str, method: str, wrapper: Callable[..., Any]) -> Bug:
    """Return a bug that replaces `method` with `wrapper`.

    `wrapper` receives the original method, followed by the arguments of the call.
    """
    owner = next(each for each in _OWNERS if method in vars(each))
    original = getattr(owner, method)

    def plant(patcher: Patcher) -> None:
        patcher.patch(owner, method, lambda *args, **named: wrapper(original, *args, **named))

    return Bug(name, description, plant, rule, GROUP_SCENARIO, SEEDS)


def _overlook(*codes: str) -> Callable[..., Any]:
    return lambda differences, *args: [
        text for text in differences(*args) if text.code not in codes
    ]


def _approve_by_key(approve: Any, self: Membership, slot: int, applicant: Any) -> Any:
    pending = (r.member for r in self.join_requests if r.member.identity == applicant.identity)
    return approve(self, slot, next(pending, applicant))


def _any_terms(check: Any, self: Lobby, draft: Any) -> Any:
    rake_bp = decode_params(self.required_click.terms.params).rake_bp
    params = encode_params(replace(decode_params(draft.params), rake_bp=rake_bp))
    return check(self, replace(draft, params=params))


def _forget_removals(check: Any, self: Lobby, draft: Any) -> Any:
    facts = replace(self.facts, roster=Roster(self.facts.roster.entries))
    return check(replace(self, facts=facts), draft)


def _move_unchecked(find: Any, self: Lobby) -> Any:
    for signed in (table for peer in self.peers.values() for table in peer.table):
        table = Table(signed.descriptor, signed.accepts, signed.addresses)
        has_signed = self.required_click.consent.nonce in table.descriptor.nonces
        if has_signed and not (table.descriptor.continues or table.validate()):
            return table
    return find(self)


def _unbind(release: Any, self: Situation) -> Any:
    if self.click is None and self.signatures.has_left:
        return Signatures(identity=self.signatures.identity, void=self.signatures.void)
    return release(self)


def _adopt_older(_merge: Any, self: Move, own: Any, data: bytes) -> None:
    self._adopt(min(own, verify_checkpoint(data, verify), key=lambda each: each.view))


def _any_stack(approves: Any, self: Admission, facts: Any, request: Any) -> Any:
    stack = facts.expected_stack(request.applicant)
    return approves(
        self,
        facts,
        replace(request, applicant=replace(request.applicant, opening_stack=stack)),
    )


GROUP_BUGS = (
    _bug("approval-by-key", "approvals", "An approval counts for another request of that key.",
         "approve", _approve_by_key),
    _bug("role-ignored", "computer-admission", "A phone on the roster counts as a computer.",
         "knows",
         lambda knows, self, e: any(knows(self, replace(e, guest=g)) for g in (0, 1))),
    _bug("computer-seconded", "computer-admission", "One approval of a computer convinces all.",
         "approves_unasked",
         lambda approves, self, facts, r: approves(self, facts, r) or bool(r.approvers)),
    _bug("any-stack-approved", "computer-admission", "A known player is approved with any stack.",
         "approves_unasked", _any_stack),
    _bug("stranger-founds", "consent", "A node signs for a founder that it does not know.",
         "differences", _overlook("note_plays_too")),
    _bug("friend-dropped", "consent", "A node signs although a friend is missing.",
         "differences", _overlook("note_left_out")),
    _bug("friend-barred", "consent", "A node signs although a friend is barred unseen.",
         "differences", _overlook("note_barred")),
    _bug("any-stack-signed", "consent", "A node signs for any opening stack.",
         "differences", _overlook("note_stack")),
    _bug("any-vote-signed", "consent", "A node signs although another's vote has changed.",
         "differences", _overlook("note_votes", "note_does_not_vote")),
    _bug("any-terms-signed", "consent", "A node signs for other rules.",
         "acceptable_params", _any_terms),
    _bug("barred-unchecked", "barred", "A node signs although a removed key may join.",
         "acceptable_params", _forget_removals),
    _bug("constant-nonce", "new-table", "Every click has the same nonce.", "click_on",
         lambda press, self, s, terms, _, **named: press(self, s, terms, bytes(16), **named)),
    _bug("move-unchecked", "consent", "A node moves to any table that it has signed.",
         "signed_table", _move_unchecked),
    _bug("left-out-returns", "consent", "A computer that was left out is added again.",
         "is_approved", lambda _, self, member: self.facts.roster.knows(Entry.of(member))),
    _bug("list-never-grows", "one-table", "A lobby has only the computers that were shown.",
         "_list", lambda make, self: make(replace(self, fixed_host=self.identity))),
    _bug("slow-player-skipped", "one-table", "A lobby waits only for those who have pressed.",
         "_list", lambda make, self: make(replace(self, present=Screen(computers=())))),
    _bug("staller-unnamed", "stall", "A player who clicks and never signs is not named.",
         "_waiting_for",
         lambda name, lobby, **named: name(lobby, **named | {"is_late": False, "differs": False})),
    _bug("move-not-marked", "move-mark", "A node signs a move without storing that it has left.",
         "storing", lambda store, self, new: self if new.has_left else store(self, new)),
    _bug("cancel-unbinds", "left-table", "A node that has signed a move votes once its click ends.",
         "signatures_after_release", _unbind),
    _bug("second-move-signed", "one-move", "One click signs every draft of a move.",
         "differences", _overlook("note_move_interrupted")),
    _bug("older-start", "newest-start", "The founders agree on the oldest of their checkpoints.",
         "_merge", _adopt_older),
)  # fmt: skip
