"""Planted bugs in the rules for founding a table and admitting players (PROTOCOL 15)."""

from collections.abc import Callable
from typing import Any

from msgspec.structs import replace

from netsim.runner.patcher import Patcher
from node.game.params import decode_params, encode_params
from node.group.desk import Desk
from node.group.lobby import Lobby, Screen
from node.group.roster import Entry, Roster
from node.replica.membership import Membership
from node.storage.table_file import Table
from tests.planted.declaration import Bug

GROUP_SCENARIO = "groups"
SEEDS = 60


def _bug(name: str, rule: str, description: str, method: str, wrapper: Callable[..., Any]) -> Bug:
    """Return a bug that replaces `method` with `wrapper`.

    `wrapper` receives the original method, followed by the arguments of the call.
    """
    owner = next(cls for cls in (Lobby, Desk, Membership, Roster) if method in vars(cls))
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


def _any_terms(check: Any, self: Lobby, draft: Any, situation: Any) -> Any:
    rake_bp = decode_params(self.click.consent.terms.params).rake_bp if self.click else 0
    params = encode_params(replace(decode_params(draft.params), rake_bp=rake_bp))
    return check(self, replace(draft, params=params), situation)


def _move_unchecked(step: Any, self: Lobby, situation: Any, now_ms: int) -> Any:
    for signed in (table for peer in situation.peers.values() for table in peer.table):
        table = Table(signed.descriptor, signed.accepts, signed.addresses)
        if (
            self.click
            and self.click.consent.nonce in table.descriptor.nonces
            and not table.validate()
        ):
            return table
    return step(self, situation, now_ms)


def _any_stack(approves: Any, self: Desk, venue: Any, request: Any) -> Any:
    stack = venue.expected_stack(request.applicant)
    return approves(
        self,
        venue,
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
         lambda approves, self, venue, r: approves(self, venue, r) or bool(r.approvers)),
    _bug("any-stack-approved", "computer-admission", "A known player is approved with any stack.",
         "approves_unasked", _any_stack),
    _bug("stranger-founds", "consent", "A node signs for a founder that it does not know.",
         "_differences", _overlook("note_plays_too")),
    _bug("friend-dropped", "consent", "A node signs although a friend is missing.",
         "_differences", _overlook("note_left_out")),
    _bug("friend-barred", "consent", "A node signs although a friend is barred unseen.",
         "_differences", _overlook("note_barred")),
    _bug("any-stack-signed", "consent", "A node signs for any opening stack.",
         "_differences", _overlook("note_stack")),
    _bug("any-vote-signed", "consent", "A node signs although another's vote has changed.",
         "_differences", _overlook("note_votes", "note_does_not_vote")),
    _bug("any-terms-signed", "consent", "A node signs for other rules.",
         "_acceptable_params", _any_terms),
    _bug("barred-unchecked", "barred", "A node signs although a removed key may join.",
         "_acceptable_params",
         lambda check, self, d, s: check(self, d, replace(s, roster=Roster(s.roster.entries)))),
    _bug("constant-nonce", "new-table", "Every click has the same nonce.", "press",
         lambda press, self, s, terms, _, **named: press(self, s, terms, bytes(16), **named)),
    _bug("move-unchecked", "consent", "A node moves to any table that it has signed.",
         "step", _move_unchecked),
    _bug("left-out-returns", "consent", "A computer that was left out is added again.", "_may_add",
         lambda _, _self, key, name, situation: situation.roster.knows(Entry(key, name))),
    _bug("list-never-grows", "one-table", "A lobby has only the computers that were shown.",
         "_list", lambda make, self, s, *rest: make(self, replace(s, host=s.own.identity), *rest)),
    _bug("slow-player-skipped", "one-table", "A lobby waits only for those who have pressed.",
         "_list",
         lambda make, self, s, *rest: make(self, replace(s, present=Screen(computers=())), *rest)),
    _bug("staller-unnamed", "stall", "A player who clicks and never signs is not named.",
         "_waiting_for",
         lambda name, self, situation, **_: name(self, situation, is_late=False, differs=False)),
)  # fmt: skip
