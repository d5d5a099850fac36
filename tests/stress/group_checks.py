"""Check that a node signs, votes, moves and admits players only as PROTOCOL 15 allows.

The checker keeps its own record of the lobby screens that each player saw and the buttons that they
pressed. That record is independent of the roster and of the state machine that it checks.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field

from msgspec.structs import replace

from consensus.crypto.signing import key_id
from netsim.checkers.invariants import InvariantViolationError
from node.game.params import decode_params
from node.group.next_table import lobby
from node.group.next_table.lobby import Screen
from node.group.next_table.signatures import Signatures, VoidSignature
from node.group.next_table.states import Agreed, Joining, Moved, Playing, Signed, Stopped, Syncing
from node.group.presence import Terms
from node.group.roster import Entry, Roster
from node.replica.genesis import Descriptor, chain_id_of
from node.replica.membership import Member
from node.replica.names import name_key

TRANSITIONS: dict[type, set[type]] = {
    Playing: {Playing, Stopped},
    Stopped: {Playing, Stopped, Agreed, Joining, Moved},
    Agreed: {Stopped, Agreed, Syncing, Signed, Joining, Moved},
    Syncing: {Stopped, Agreed, Syncing, Signed, Joining, Moved},
    Signed: {Stopped, Agreed, Syncing, Signed, Joining, Moved},
    Joining: {Stopped, Agreed, Joining, Moved},
    Moved: set(),
}
"""The states that may follow each state of `NextTable` in the log."""


def require(condition: object, text: str) -> None:
    """Raise `InvariantViolationError` with the message `text` unless `condition` holds.

    `text` must start with the name of the violated invariant.
    """
    if not condition:
        raise InvariantViolationError(text)


def _founders(descriptor: Descriptor) -> set[bytes]:
    return {member.identity for member in descriptor.members}


def _is_full(descriptor: Descriptor) -> bool:
    limit: int = vars(lobby)["MEMBERS_MAX"]  # Tests lower it.
    return len(descriptor.members) == limit


@dataclass(slots=True)
class PlayerRecord:
    """What one honest player has agreed to in the UI, against which their node is checked.

    Attributes:
        approved: The devices that the player has approved.
        requests: The join requests that the player has approved, with their stacks and seats.
        removed: The identity keys that the player has removed.
        click: The screen and the terms to which the player last agreed in a lobby, or None.
        left_out: The identity keys that the player has chosen to start without, in that lobby.
        rolls: How many rolls the node had settled at that click.
        signed_move: The table that continues a game, if that click has led to a signature of one.
        sent: The signature that the node has sent last since that click, or b"".
        accepted: The chain ids of the tables whose offers the player has accepted.
        moves: The moves whose signatures bind the node, by the id of the table that they leave.
    """

    approved: list[Entry] = field(default_factory=list)
    requests: list[Member] = field(default_factory=list)
    removed: list[bytes] = field(default_factory=list)
    click: tuple[Screen, Terms] | None = None
    left_out: list[bytes] = field(default_factory=list)
    rolls: int = 0
    signed_move: Descriptor | None = None
    sent: bytes = b""
    accepted: list[bytes] = field(default_factory=list)
    moves: dict[bytes, list[Descriptor]] = field(default_factory=dict)

    def press(self, screen: Screen, terms: Terms, without: Collection[bytes], rolls: int) -> None:
        """Record that the player agreed to start a table, and so approved the devices on `screen`.

        `without` holds the identity keys of the devices that the player excludes. If `screen` shows
        a table that the host has proposed for signing, excluding anyone rejects that proposal. If
        the player has agreed before, the screen of that earlier agreement is then recorded instead
        of `screen`.
        """
        if self.click is not None and screen.shows_draft and without:
            screen = self.click[0]
        else:
            shown = [computer.identity for computer in screen.computers]
            self.left_out = [key for key in self.left_out if key not in shown]
        self.click, self.left_out = (screen, terms), [*self.left_out, *without]
        kept = (c.member for c in screen.all_computers if c.identity not in self.left_out)
        self.approved += (*map(Entry.of, kept), *screen.phones)
        self.rolls, self.signed_move, self.sent, self.accepted = rolls, None, b"", []

    def accept(self, chain_id: bytes, *, is_joining: bool) -> None:
        """Record that the player accepted the offer of another table.

        That replaces any click, unless the node `is_joining` a table on the strength of that click.
        """
        if not is_joining:
            self.click, self.left_out = None, []
        self.accepted.append(chain_id)

    def cancel(self) -> None:
        """Record that the player has withdrawn their click, and the offer that they accepted."""
        self.see(has_agreed=False, is_joining=False)

    def see(self, *, has_agreed: bool, is_joining: bool) -> None:
        """Forget a click or an accepted offer that the screen no longer shows.

        A latecomer's click stands while its node is joining.
        """
        if not (has_agreed or is_joining):
            self.click, self.left_out = None, []
        if not is_joining:
            self.accepted = []

    def release(self, chain_id: bytes) -> None:
        """Record that a table plays on without the node, so that it may vote there again."""
        self.moves.pop(chain_id, None)

    def check_click(self, rolls: int) -> None:
        """Check that the click still stands at a node that has settled this many `rolls`."""
        require(self.click, "consent: a node signs or moves without a click")
        require(rolls == self.rolls, "consent: a node signs or moves after a later roll")

    def check_join(
        self, descriptor: Descriptor, own: bytes, roster: Roster, closing_stacks: Mapping[str, int]
    ) -> None:
        """Check that the player has accepted a table's offer, or agreed to it as a latecomer."""
        if chain_id_of(descriptor) not in self.accepted:
            has_no_room = _is_full(descriptor) and own not in _founders(descriptor)
            require(self.click and has_no_room, "consent: a node joins without an accepted offer")
            self.check_founding(descriptor, own, roster, closing_stacks)

    def check_move(
        self, move: Descriptor, left: bytes, mark: Signatures | None, height: int
    ) -> None:
        """Check and record that the node's signature of `move` leaves the node.

        `left` is the chain id of its table, `mark` is what its disk says about that table, and
        `height` is that of its newest block there. If all founders pass this check, the move starts
        from the newest of their checkpoints.
        """
        is_stored = mark is not None and (mark.is_bound or mark.voidable == chain_id_of(move))
        require(is_stored, "move-mark: a signature is sent before the mark is stored")
        require(self.signed_move in {None, move}, "one-move: one click has signed two moves")
        if self.signed_move is None:
            origin = move.origins[-1]
            is_newest = origin.chain_id == left and origin.height >= height
            require(is_newest, f"newest-start: a founder with block {height} signs {origin.height}")
        self.signed_move = move
        if move not in self.moves.setdefault(left, []):
            self.moves[left].append(move)

    def check_vote(
        self, chain_id: bytes, own: bytes, void: Collection[VoidSignature], run: Collection[bytes]
    ) -> None:
        """Check that the node with the identity key `own` may vote at the table `chain_id`.

        `void` has the void signatures on its disk, and `run` the ids of the tables that it has run.
        """
        for move in self.moves.get(chain_id, ()):
            voters = [move.members[slot].identity for slot in move.validators]
            may_void = own in voters and len(voters) <= 3 and chain_id_of(move) not in run
            is_void = may_void and VoidSignature(own, chain_id_of(move)) in void
            require(is_void, "left-table: a node votes although its signature of a move stands")

    def check_founding(
        self, descriptor: Descriptor, own: bytes, roster: Roster, closing_stacks: Mapping[str, int]
    ) -> None:
        """Check that a new table matches the lobby that the player saw when they last agreed to it.

        Call this when the node with the identity key `own` signs the table's descriptor, or moves
        to the table without asking its player again.
        """
        assert self.click is not None, "the caller has called `check_click`"
        screen, terms = self.click
        params, agreed = decode_params(descriptor.params), decode_params(terms.params)
        chosen = replace(params, barred=())
        rules = chosen, descriptor.keeps_stacks, descriptor.continues
        is_agreed = rules == (agreed, terms.keeps_stacks, terms.continues)
        require(is_agreed, "consent: the terms are not those of the click")
        others = [c for c in screen.computers if c.identity not in {own, *self.left_out}]
        all_vote = len(descriptor.validators) == len(descriptor.members)
        # In a full table, a founder that the screen lacked may take the place of one that it had.
        unseen = len(_founders(descriptor) - {c.identity for c in screen.all_computers})
        for computer in others:
            name = computer.member.nickname
            if unseen and _is_full(descriptor) and computer.identity not in _founders(descriptor):
                unseen -= 1
                continue
            require(computer.member in descriptor.members, f"consent: {name} is no founder")
            votes = descriptor.members.index(computer.member) in descriptor.validators
            require(votes == computer.votes or all_vote, f"consent: {name}'s vote has changed")
        for member, stack in zip(descriptor.members, descriptor.stacks, strict=True):
            key, name = member.identity, member.nickname
            is_welcome = Entry.of(member) in self.approved and key not in self.left_out
            require(is_welcome or key == own, f"consent: {name} is a founder without an approval")
            kept = closing_stacks if terms.keeps_stacks else {}
            expected = 0 if terms.continues else kept.get(name_key(name), agreed.buy_in)
            stacks = expected, dict(screen.stacks).get(key)
            require(stack in stacks, f"consent: nobody saw {name}'s stack of {stack}")
        for entry in roster.entries:
            is_seen = entry in screen.barred or key_id(entry.identity) not in params.barred
            require(is_seen, f"consent: {entry.name} is barred unseen")
        is_barred = all(key_id(key) in params.barred for key in self.removed)
        require(is_barred, "barred: the table would admit a key that its founder has removed")

    def check_approval(self, applicant: Member, stack: int, *, is_pending: bool) -> None:
        """Check that the node approves `applicant` only with its player's consent.

        `applicant` is a device that asks to join the table, and `stack` is the number of chips that
        the node expects it to start with. `is_pending` is True if a validator has already approved
        the same join request.
        """
        rule = "phone-admission" if applicant.guest else "computer-admission"
        is_known = Entry.of(applicant) in self.approved or (applicant.guest and is_pending)
        is_usual = applicant.opening_stack == stack and not applicant.replaces
        is_approved = applicant in self.requests or (is_known and is_usual)
        require(is_approved, f"{rule}: no player has approved {applicant.nickname} like this")
        require(applicant.identity not in self.removed, f"{rule}: a removed key is approved")
