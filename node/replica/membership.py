"""The members of a table and the validator set of each epoch (PROTOCOL 13).

Each member has a permanent slot, which is also its player number. Some members are validators. The
validator set is fixed for an epoch. It changes only in the epoch's last block, the seal, and only
while no roll is pending. A terminal seal ends the table: it keeps the validators, and no block may
follow it. All records are immutable, so a fork shares them with the original until one is replaced.
"""

from collections.abc import Collection, Iterable, Sequence
from functools import lru_cache
from itertools import zip_longest
from typing import Annotated, NamedTuple, TypeAlias, get_args

import msgspec

from consensus.crypto.merkle import MerkleTree
from consensus.crypto.signing import (
    SIGNATURE_BYTES,
    Domain,
    KeyId,
    PublicKey,
    Verify,
    is_acceptable_key,
    key_id,
    parse_envelope,
    verify_envelope,
)
from consensus.encoding import Bytes32, DecodeError, Digest, Record, Uint, decode_as, digest, encode
from consensus.evidence import OffenceKind
from consensus.protocol.validators import Validators, faults_tolerated, quorum
from node.game.options import Bit
from node.game.params import GUESTS_MAX, PLAYERS_MAX, Chips, GameParams, JoinRule
from node.game.receipts import DONE, Receipt, ReceiptCode
from node.game.versions import NEWEST_RULES, SEAT_MOVES_RULES
from node.replica.genesis import Descriptor, Join, MemberKeys
from node.replica.guest_budget import PARTY_GUESTS_MAX
from node.replica.key_binding import BoundKeys, are_keys_proven
from node.replica.names import TABLE_MARK, name_key, validate_name, validate_person_name

TABLE_VALIDATORS_MAX = 64
"""The most validators that a table can have.

Settling a roll may require proof against each of f validators that dealt invalid secret shares,
where f is the number of faults tolerated. With 80 validators, those proofs would not fit into one
block.
"""
GUEST_SLOTS_MAX = PLAYERS_MAX - TABLE_VALIDATORS_MAX
"""The slots from this one on are kept for computers, so that phones cannot shut them out."""
EPOCH_MS_MIN = 20_000
"""Minimum duration, in block time, of an epoch with bets. It is long enough to deal secrets and
roll several times. Without it, a member that kept switching its vote on and off could end every
epoch before the first roll.
"""
REQUESTS_PER_VALIDATOR = 4
"""Maximum pending join requests per validator. A further request replaces that validator's oldest
one, so no validator can displace the requests of others.
"""
HALL_REQUESTS_MAX = REQUESTS_PER_VALIDATOR * TABLE_VALIDATORS_MAX
"""The pending join requests that the validators of a hall share equally.

A phone that keeps its stack needs a majority, and a hall would take too long four at a time.
"""
APPROVALS_PER_VALIDATOR = 4
"""Maximum number of undecided motions that one validator can have approved. A further approval
replaces that validator's oldest one.
"""
APPROVAL_MS = 5 * 60_000
"""How long, in block time, a validator's approval of a motion counts. That is long enough to
discuss it, but an approval that the others have forgotten cannot end the game hours later.
"""
VALIDATORS_MIN = 2
"""The fewest validators with which a table continues, once it has had at least this many.

With fewer, the table ends, because a sole validator could choose the dice and forge every later
block.
"""
JOIN_BYTES_MAX = 1024
NAME_BYTES_MAX = 96
"""Maximum size of a nickname in UTF-8. It is enough for 24 characters of any script."""


class _RateLimit(NamedTuple):
    """Allows `burst` requests at once, and then one per `interval_ms` of block time.

    Its state is one number, `owed_ms`: the block time at which the full burst is available again.
    """

    burst: int
    interval_ms: int

    def free_ms(self, owed_ms: int) -> int:
        return owed_ms - (self.burst - 1) * self.interval_ms

    def charge(self, owed_ms: int, time_ms: int) -> int:
        return max(owed_ms, time_ms) + self.interval_ms

    def is_reachable(self, owed_ms: int, time_ms: int) -> bool:
        """Return True if requests up to block time `time_ms` can have led to `owed_ms`."""
        return self.free_ms(owed_ms) <= time_ms + self.interval_ms


MEMBER_VOTE_REQUESTS = _RateLimit(burst=6, interval_ms=60 * 60_000)
"""Rate limit on one member's requests to become a validator or to start a new epoch.

Each request can cause two epoch changes, and each epoch change makes every later proof about the
chain longer. A burst of six is enough for a game night on a bad connection.
"""
TABLE_VOTE_REQUESTS = _RateLimit(burst=TABLE_VALIDATORS_MAX, interval_ms=10 * 60_000)
"""Rate limit, shared by all members, on repeated requests to become a validator.

It keeps members from evading their individual limit, `MEMBER_VOTE_REQUESTS`, by taking turns. Its
burst lets every validator return at once after an outage. Six members who each ask as often as
their individual limit allows cannot use it up.
"""

Slot = Annotated[int, msgspec.Meta(ge=0, lt=PLAYERS_MAX)]
OptionalKeys = Annotated[tuple[BoundKeys, ...], msgspec.Meta(max_length=1)]
OptionalSlot = Annotated[tuple[Slot, ...], msgspec.Meta(max_length=1)]
ValidatorSlots = Annotated[tuple[Slot, ...], msgspec.Meta(max_length=TABLE_VALIDATORS_MAX)]


class Admit(Record, frozen=True, tag=20):
    """Operation that submits or approves a request to join the table.

    `join` is a `Join` signed for this chain. To approve a pending request, `join` may hold just
    that request's `request_id`. `stack` is the applicant's opening stack, which counts as a buy-in.
    Approvals add up only if they name the same stack.

    `replaces` names a guest whose seat a new guest key takes over. That works even at a locked
    table. The old key is removed, and `stack` is ignored. The new key must have the same name, and
    gets the stack, the bets and the dice. The old key's result is unchanged (PROTOCOL 13.3).

    With `removals`, the approval counts only if the table has removed exactly that many guests. A
    node that is behind could otherwise honor an invite that a removal has ended.
    """

    join: Annotated[bytes, msgspec.Meta(max_length=JOIN_BYTES_MAX)]
    stack: Chips
    replaces: OptionalSlot
    removals: Annotated[tuple[Uint, ...], msgspec.Meta(max_length=1)] = ()


class NextKeys(Record, frozen=True, tag=21):
    """Operation that registers the sender's consensus and dealing keys for the next epoch.

    `proof` is the consensus key's signature of `key_proof_bytes`. Without it, another member could
    register a copy of the key first, and so keep the sender from ever getting new keys.
    """

    epoch: Uint
    keys: BoundKeys
    proof: Annotated[bytes, msgspec.Meta(min_length=SIGNATURE_BYTES, max_length=SIGNATURE_BYTES)]


class SetVote(Record, frozen=True, tag=22):
    """Operation that sets whether its sender wants to be a validator from the next epoch on.

    `vote` is 1 to be a validator, or 0 to be only a player. Repeating the current setting changes
    nothing, but it does cause a block. A validator therefore repeats its setting when an idle
    table's epoch is due to end, because only a block can end an epoch.
    """

    vote: Bit


class Remove(Record, frozen=True, tag=23):
    """Operation by which a validator approves the permanent removal of the member in `slot`.

    The removal needs the approval of a quorum of the validators, or of a majority if the member is
    a guest. The member then leaves each of its game sessions as if it had submitted `Leave`
    (rule R30 in docs/craps.md). If a roll is pending in a session, it leaves after that roll. Its
    chips stay in the ledger.
    """

    slot: Slot

    @property
    def slots(self) -> tuple[int, ...]:
        """The one slot, in the form of `RemoveGuests.slots`."""
        return (self.slot,)


class RemoveGuests(Record, frozen=True, tag=30):
    """Operation that approves removing several guests at once, each as by `Remove`.

    `guests` is a big-endian integer in which bit n stands for slot n. It takes a majority.
    """

    guests: Annotated[bytes, msgspec.Meta(max_length=PLAYERS_MAX // 8)]

    @classmethod
    def of(cls, slots: Iterable[int]) -> RemoveGuests:
        """Return the motion to remove the guests in these distinct slots."""
        bits = sum(1 << slot for slot in slots)
        return cls(bits.to_bytes((bits.bit_length() + 7) // 8))

    @property
    def slots(self) -> tuple[int, ...]:
        """The slots of the guests, in ascending order."""
        bits = int.from_bytes(self.guests)
        return tuple(slot for slot in range(bits.bit_length()) if bits >> slot & 1)


class EndGame(Record, frozen=True, tag=24):
    """Operation that approves ending the table. It takes a majority of the validators."""


class SetLocked(Record, frozen=True, tag=25):
    """Operation by any validator that stops (1) or resumes (0) the admission of new members."""

    locked: Bit


class ReportAbsent(Record, frozen=True, tag=27):
    """Operation by which a validator names all the validators that it has lost contact with.

    `slots` are their member slots. A report replaces the sender's earlier one, so an empty report
    withdraws it. Of the other validators that it names, only the f with the lowest slots count,
    where f is the number of faults that the table tolerates.
    """

    slots: ValidatorSlots


class RenewEpoch(Record, frozen=True, tag=28):
    """Operation by which a validator ends `epoch`, even if the validator set stays the same.

    A validator that was restored from a backup needs a new epoch to deal dice secrets again, or to
    vote with new keys. The operation changes nothing if `epoch` is not the current epoch, or if a
    new epoch is already due.
    """

    epoch: Uint


class OpenHall(Record, frozen=True, tag=29):
    """Operation that approves making the table a hall. It takes a quorum of the validators.

    A hall seats `GUESTS_MAX` guests instead of `PARTY_GUESTS_MAX`, and stays a hall.
    """


Removal: TypeAlias = Remove | RemoveGuests
Motion: TypeAlias = Removal | EndGame | OpenHall
"""An operation that takes effect once enough validators have submitted it."""
PlainOperation: TypeAlias = (
    NextKeys | SetVote | EndGame | OpenHall | SetLocked | ReportAbsent | RenewEpoch
)
"""A membership operation that does not change the game's state."""
MemberOperation: TypeAlias = Admit | Removal | PlainOperation
MEMBER_OPERATIONS = frozenset(get_args(MemberOperation))


class Member(Record, frozen=True):
    """The replicated record of one member of a table (PROTOCOL 13.1).

    Attributes:
        identity: The permanent public key that signs the member's actions.
        nickname: The name shown to other players.
        keys: The member's keys in this epoch.
        next_keys: Its keys from the next epoch on.
        previous_keys: Its keys in the previous epoch, if it was a validator then. They are kept so
            that offences from that epoch can still be proven.
        wants_vote: 1 if the member wants to be a validator.
        reported_absent: The slots in this validator's current `ReportAbsent`, in ascending order.
        dropped: 1 if the member was inactive at the end of an epoch, and has not asked for its vote
            since. It may still be a validator.
        offence: The `OffenceKind` of a conviction, or 0. A convicted member never votes again.
        removed: 1 if the validators have removed the member. Its operations are then refused.
        guest: 1 if the member has no node. A guest never votes, because a phone that went offline
            could halt the table.
        vote_owed_ms: The block time at which the rate limit `MEMBER_VOTE_REQUESTS` again allows
            this member a full burst of requests, or 0 before its first request.
        opening_stack: The chips with which the member started at this table.
        replaces: The slot of the guest whose seat this member took over, if any.
        sponsor: For a guest, the slot of the validator that first approved it.
        first_keys: The keys with which the member joined, once it has registered others. It has
            them again at a table that continues the game.
    """

    identity: Bytes32
    nickname: Annotated[str, msgspec.Meta(min_length=1, max_length=NAME_BYTES_MAX)]
    keys: BoundKeys
    next_keys: BoundKeys
    previous_keys: OptionalKeys = ()
    wants_vote: Bit = 1
    reported_absent: ValidatorSlots = ()
    dropped: Bit = 0
    offence: Annotated[int, msgspec.Meta(ge=0, le=OffenceKind.FALSE_DEALING.value)] = 0
    removed: Bit = 0
    guest: Bit = 0
    vote_owed_ms: Uint = 0
    opening_stack: Chips = 0
    replaces: OptionalSlot = ()
    sponsor: OptionalSlot = ()
    first_keys: OptionalKeys = ()

    @property
    def consensus_key(self) -> bytes:
        """The public key that signs the member's votes in this epoch."""
        return self.keys.consensus_key

    @property
    def dealing_key(self) -> bytes:
        """The public key to which the member's shares are encrypted in this epoch."""
        return self.keys.dealing_key

    @property
    def all_keys(self) -> tuple[BoundKeys, ...]:
        """The member's current, next, previous and first keys, without repeats."""
        listed = self.keys, self.next_keys, *self.previous_keys, *self.first_keys
        return tuple(dict.fromkeys(listed))

    def as_founder(self) -> MemberKeys:
        """Return the member's name and the keys with which it joined."""
        (keys,) = self.first_keys or (self.keys,)
        return MemberKeys(
            self.identity, keys.consensus_key, keys.dealing_key, self.nickname, keys.binding
        )

    @property
    def is_table(self) -> bool:
        """True for a computer whose nickname says that it is the table. It may still bet."""
        return not self.guest and self.nickname.endswith(TABLE_MARK)

    @property
    def is_removed_guest(self) -> bool:
        """True for a member whose actions no block may contain (PROTOCOL 11.9)."""
        return bool(self.guest and self.removed)


def new_member(member: MemberKeys, *, votes: bool, stack: int = 0) -> Member:
    """Return the record of a new member, with the same keys for this epoch and the next."""
    person, keys = (member.identity, member.nickname), member.keys
    return Member(*person, keys, keys, wants_vote=int(votes), opening_stack=stack)


@lru_cache(maxsize=4 * HALL_REQUESTS_MAX)  # Each approval by id searches the pending requests.
def request_id(applicant: Member) -> Digest:
    """Return the id of a join request: a hash of the applicant's keys, name and guest flag."""
    # As in a `Member`, the name follows the identity key. Pseudonyms in recordings rely on that.
    person = applicant.identity, applicant.nickname
    keys = applicant.consensus_key, applicant.dealing_key
    return digest("join-request", encode((*person, *keys, applicant.guest)))


def needs_one_approval(applicant: Member, params: GameParams) -> bool:
    """Return True if one validator alone may admit `applicant` (PROTOCOL 13.3)."""
    is_new_phone = bool(applicant.guest) and not applicant.replaces
    has_buy_in = applicant.opening_stack == params.buy_in
    return params.join_rule == JoinRule.CODE and is_new_phone and has_buy_in


def genesis_members(descriptor: Descriptor) -> tuple[Member, ...]:
    """Return the records of a table's genesis members, in slot order."""
    return tuple(
        new_member(member, votes=slot in descriptor.validators, stack=descriptor.stacks[slot])
        for slot, member in enumerate(descriptor.members)
    )


class JoinRequest(Record, frozen=True):
    """A verified join request that does not have enough approvals yet."""

    member: Member
    approvers: tuple[Slot, ...]


class Approval(Record, frozen=True):
    """One validator's approval of a motion, given at block time `time_ms`."""

    approver: Slot
    motion: Motion
    time_ms: Uint


class EpochLeaf(Record, frozen=True):
    """The last leaf of the members tree: the epoch, its validators and pending join requests.

    `start_ms` is the block time at which the epoch started. `vote_owed_ms` is the state of
    `TABLE_VOTE_REQUESTS`, which limits how often members may ask to become validators. `must_end`
    is 1 once a majority has approved `EndGame` or the game is over, and `ended` is 1 after the
    table's last block. `must_renew` is 1 once a validator has asked for a new epoch. `hall` is 1 if
    the table seats more than `PARTY_GUESTS_MAX` guests.
    """

    epoch: Uint
    start_ms: Uint
    validator_slots: ValidatorSlots
    join_requests: tuple[JoinRequest, ...]
    vote_owed_ms: Uint
    approvals: tuple[Approval, ...] = ()
    locked: Bit = 0
    must_end: Bit = 0
    ended: Bit = 0
    must_renew: Bit = 0
    hall: Bit = 0


class Membership(msgspec.Struct, eq=False):
    """The replicated list of members, validators and pending join requests.

    Create one with `genesis`, `from_leaves` or `fork`. A method that refuses an operation leaves
    the membership unchanged. The fields that concern the epoch are described in `EpochLeaf`, the
    record in which they are stored.
    """

    members: tuple[Member, ...]
    _slots_by_key_id: dict[KeyId, int]
    _slots_by_name: dict[str, int]
    """The members that have not been removed, by `name_key`."""
    computer_slots: tuple[int, ...]
    """The slots of all members that are not guests."""
    validator_slots: tuple[int, ...]
    """The slots of this epoch's validators, sorted by consensus key."""
    removed_guests: tuple[int, ...] = ()
    """The slots of the guests that were removed, except by the restoring of their seats."""
    epoch: int = 0
    start_ms: int = 0
    join_requests: tuple[JoinRequest, ...] = ()
    _vote_owed_ms: int = 0
    approvals: tuple[Approval, ...] = ()
    """The validators' approvals of undecided motions, oldest first. Some may have expired."""
    is_locked: bool = False
    """True while the table admits no new members."""
    _must_end: bool = False
    has_ended: bool = False
    """True once the table has ended, with the last block of its last epoch. No later block is
    valid.
    """
    _must_renew: bool = False
    is_hall: bool = False
    """True if the table parameter `hall` or the motion `OpenHall` has made the table a hall."""
    rules_version: int = NEWEST_RULES
    """The table's `GameParams.rules_version`. It is in no leaf, because the chain id covers it."""
    _root: Digest | None = None
    _hashed: tuple[tuple[Member, ...], MerkleTree] = ((), MerkleTree())
    """The member records and the members tree when the root was last computed."""
    _next_cache: tuple[tuple[Member, ...], tuple[int, ...], bool] | None = None
    """Cache for `next_validators`.

    It holds the member records from which the result was computed, the slots of the next
    validators, and whether those differ from the current validators.
    """

    @classmethod
    def genesis(cls, members: Sequence[Member], validator_slots: Sequence[int]) -> Membership:
        """Return the membership of epoch 0, with the given slots as validators."""
        ordered = sorted(validator_slots, key=lambda slot: members[slot].consensus_key)
        slots = {key_id(member.identity): slot for slot, member in enumerate(members)}
        names = {name_key(m.nickname): slot for slot, m in enumerate(members) if not m.removed}
        computers = tuple(slot for slot, member in enumerate(members) if not member.guest)
        restored = {slot: None for member in members for slot in member.replaces}
        gone = (slot for slot, member in enumerate(members) if member.removed and member.guest)
        removed = tuple(slot for slot in gone if slot not in restored)
        return cls(tuple(members), slots, names, computers, tuple(ordered), removed)

    @classmethod
    def from_leaves(cls, leaves: Sequence[bytes]) -> Membership:
        """Rebuild a membership from the result of `leaves`. Raises `DecodeError` if invalid."""
        if not leaves:
            raise DecodeError("the members tree has no leaves")
        *members, epoch_leaf = leaves
        records = [decode_as(leaf, Member) for leaf in members]
        epoch = decode_as(epoch_leaf, EpochLeaf)
        for record in records:
            if problem := validate_name("nickname", record.nickname):
                raise DecodeError(problem)
        slots = epoch.validator_slots
        keys = sorted({records[slot].consensus_key for slot in slots if slot < len(records)})
        if not keys or len(keys) < len(slots) or keys != [records[s].consensus_key for s in slots]:
            raise DecodeError("the validators are not distinct members in the order of their keys")
        state: Membership = cls.genesis(records, slots)
        state.epoch, state.start_ms = epoch.epoch, epoch.start_ms
        state.join_requests, state.approvals = epoch.join_requests, epoch.approvals
        state._vote_owed_ms = epoch.vote_owed_ms
        state._must_end, state._must_renew = bool(epoch.must_end), bool(epoch.must_renew)
        state.is_locked, state.has_ended = bool(epoch.locked), bool(epoch.ended)
        state.is_hall = bool(epoch.hall)
        return state

    def fork(self) -> Membership:
        """Return a copy that can be changed without affecting this membership."""
        return msgspec.structs.replace(self)

    def continued(
        self, founders: Collection[int], voters: Sequence[int], barred: Collection[bytes]
    ) -> Membership:
        """Return the membership with which a new table continues the game (PROTOCOL 15.6).

        `founders` and its subset `voters` are slots. The other computers become inactive followers,
        and the members whose key ids are in `barred` are removed. Open votes are dropped.
        """
        members = []
        for slot, old in enumerate(self.members):
            is_absent = slot not in founders
            is_removed = bool(old.removed) or key_id(old.identity) in barred
            votes = bool(old.wants_vote) and not is_removed if is_absent else slot in voters
            member = new_member(old.as_founder(), votes=votes, stack=old.opening_stack)
            member = msgspec.structs.replace(
                member, dropped=int(is_absent and votes), removed=int(is_removed),
                offence=old.offence, guest=old.guest, replaces=old.replaces, sponsor=old.sponsor,
            )  # fmt: skip
            members.append(member)
        return msgspec.structs.replace(
            self.genesis(members, voters), is_locked=self.is_locked, is_hall=self.is_hall,
            _must_end=self._must_end, rules_version=self.rules_version,
        )  # fmt: skip

    def leaves(self) -> tuple[bytes, ...]:
        """Return the leaves of the members tree: one per member, then the epoch leaf."""
        return (*map(encode, self.members), encode(self.epoch_leaf()))

    def epoch_leaf(self) -> EpochLeaf:
        """Return the record of all that belongs to no single member."""
        return EpochLeaf(
            self.epoch, self.start_ms, self.validator_slots, self.join_requests, self._vote_owed_ms,
            self.approvals, int(self.is_locked), int(self._must_end), int(self.has_ended),
            int(self._must_renew), int(self.is_hall),
        )  # fmt: skip

    def root(self) -> Digest:
        """Return the Merkle root of the members tree."""
        if self._root is None:
            hashed, tree = self._hashed
            pairs = enumerate(zip_longest((*self.members, self.epoch_leaf()), hashed))
            tree = tree.updated(
                {index: encode(new) for index, (new, old) in pairs if new is not old}
            )
            self._hashed, self._root = (self.members, tree), tree.root()
        return self._root

    def tree(self) -> MerkleTree:
        """Return the members tree, which shares its work with that of the previous state."""
        self.root()
        return self._hashed[1]

    def slot_of(self, kid: KeyId) -> int | None:
        """Return the slot of the member whose identity key has this key id, or None."""
        return self._slots_by_key_id.get(kid)

    def slot_named(self, name: str) -> int | None:
        """Return the slot of the member, not removed, whose name looks like `name`, or None."""
        return self._slots_by_name.get(name_key(name))

    def names(self) -> dict[int, str]:
        """Return the nickname of each member, by slot."""
        return {slot: member.nickname for slot, member in enumerate(self.members)}

    def validator_name(self, index: int) -> str:
        """Return the nickname of the validator with this index in the current epoch."""
        return self.members[self.validator_slots[index]].nickname

    def identity_of(self, slot: int) -> PublicKey:
        """Return the public identity key of the member in `slot`."""
        return PublicKey(self.members[slot].identity)

    def is_removed(self, slot: int) -> bool:
        """Return True if the validators have removed the member in `slot`."""
        return bool(self.members[slot].removed)

    def is_discharged(self, slot: int) -> bool:
        """Return True if the member is removed, and the table no longer needs its votes.

        A removed validator is needed for as long as it is in the validator set of a running table.
        """
        return self.is_removed(slot) and (self.has_ended or slot not in self.validator_slots)

    def validators(self, leader_seed: Digest) -> Validators:
        """Return this epoch's validator set, with a leader order derived from `leader_seed`."""
        keys = tuple(PublicKey(self.members[slot].consensus_key) for slot in self.validator_slots)
        return Validators(keys, leader_seed)

    def previous_validators(self) -> Validators | None:
        """Return the previous epoch's validator set, to verify evidence, or None in epoch 0."""
        keys = sorted(old.consensus_key for member in self.members for old in member.previous_keys)
        if not keys:
            return None
        return Validators(tuple(map(PublicKey, keys)), Digest(bytes(32)))

    # Membership operations.

    def apply(self, slot: int, operation: PlainOperation, time_ms: int) -> Receipt:
        """Apply a membership operation by the member in `slot` at block time `time_ms`.

        `Admit` and a `Removal` also change the game, and go through `approve` and `approve_motion`.
        The caller checks `NextKeys` with `are_keys_proven`.
        """
        member = self.members[slot]
        match operation:
            case NextKeys():
                return self._register_keys(slot, member, operation)
            case SetVote(1) if member.guest:
                return Receipt(ReceiptCode.GUEST)
            case SetVote(1) if member.offence:
                return Receipt(ReceiptCode.CHEATED)
            case SetVote(1) if slot not in self.validator_slots and not self._is_candidate(slot):
                return self._request_vote(slot, time_ms)
            case SetVote(vote):
                dropped = member.dropped and slot not in self.validator_slots
                self._replace(
                    slot, msgspec.structs.replace(member, wants_vote=vote, dropped=int(dropped))
                )
                return DONE
            case _ if not self.may_approve(slot):
                return Receipt(ReceiptCode.NOT_A_VALIDATOR)
            case ReportAbsent(slots):
                self._report_absent(slot, slots)
                return DONE
            case RenewEpoch(epoch):
                return self._renew_epoch(slot, epoch, time_ms)
            case OpenHall() if self.is_hall:
                return DONE
            case EndGame() | OpenHall():
                self.approve_motion(slot, operation, time_ms)
                return DONE
            case SetLocked(locked):
                self.is_locked, self._root = bool(locked), None
                if locked:
                    requests = self.join_requests
                    self.join_requests = tuple(other for other in requests if other.member.replaces)
                return DONE

    def _request_vote(self, slot: int, time_ms: int) -> Receipt:
        """Record a non-voting member's request to become a validator, unless it is rate limited."""
        if refusal := self._request_refusal(slot, time_ms):
            return refusal
        member = self.members[slot]
        if member.vote_owed_ms:
            self._vote_owed_ms = TABLE_VOTE_REQUESTS.charge(self._vote_owed_ms, time_ms)
        owed_ms = MEMBER_VOTE_REQUESTS.charge(member.vote_owed_ms, time_ms)
        self._replace(
            slot, msgspec.structs.replace(member, wants_vote=1, dropped=0, vote_owed_ms=owed_ms)
        )
        return DONE

    def _renew_epoch(self, slot: int, epoch: int, time_ms: int) -> Receipt:
        """Record a validator's request to start a new epoch, unless it is rate limited."""
        if epoch != self.epoch or self._must_renew:
            return DONE
        if refusal := self._request_refusal(slot, time_ms):
            return refusal
        member = self.members[slot]
        owed_ms = MEMBER_VOTE_REQUESTS.charge(member.vote_owed_ms, time_ms)
        self._replace(slot, msgspec.structs.replace(member, vote_owed_ms=owed_ms))
        self._must_renew = True
        return DONE

    def _request_refusal(self, slot: int, time_ms: int) -> Receipt | None:
        if (wait_ms := self.vote_request_ms(slot) - time_ms) > 0:
            return Receipt(ReceiptCode.VOTE_REQUESTED_TOO_OFTEN, (-(-wait_ms // 60_000),))
        return None

    def vote_request_ms(self, slot: int) -> int:
        """Return the earliest block time at which a member may next ask for a new epoch.

        A non-voting member does that by asking to become a validator, and a validator with
        `RenewEpoch`.

        Each member has its own rate limit, and all members share a second one. The shared limit
        applies neither to a member's first request nor to a `RenewEpoch`. Otherwise other members
        could use it up to lock a newcomer out, or to block a new epoch that the dice need.
        """
        owed_ms = self.members[slot].vote_owed_ms
        member_ms = MEMBER_VOTE_REQUESTS.free_ms(owed_ms) if owed_ms else 0
        if not owed_ms or slot in self.validator_slots:
            return member_ms
        return max(member_ms, TABLE_VOTE_REQUESTS.free_ms(self._vote_owed_ms))

    def _register_keys(self, slot: int, member: Member, operation: NextKeys) -> Receipt:
        if operation.epoch != self.epoch + 1:
            return Receipt(ReceiptCode.KEYS_FOR_WRONG_EPOCH, (operation.epoch, self.epoch + 1))
        if not self._is_key_unused(operation.keys.consensus_key):
            return Receipt(ReceiptCode.KEYS_IN_USE)
        first_keys = member.first_keys or (member.keys,)
        self._replace(
            slot, msgspec.structs.replace(member, next_keys=operation.keys, first_keys=first_keys)
        )
        return DONE

    def _is_key_unused(self, consensus_key: bytes) -> bool:
        kid = key_id(consensus_key)
        # A guest has not proven its consensus key, which may be a copy of someone else's.
        computers = (self.members[slot] for slot in self.computer_slots)
        used = (keys.consensus_key for computer in computers for keys in computer.all_keys)
        return self.slot_of(kid) is None and kid not in map(key_id, used)

    def approve(self, slot: int, applicant: Member, *, is_enough: bool = False) -> int | Receipt:
        """Record a validator's approval of a verified join request (see `approvals_needed`).

        Args:
            slot: The slot of the approving validator.
            applicant: The member record that the request would create.
            is_enough: The result of `needs_one_approval`.

        Returns:
            The new member's slot if this approval admits it. Otherwise a receipt: `DONE` if more
            approvals are needed, or the reason for the refusal.
        """
        if not self.may_approve(slot):
            return Receipt(ReceiptCode.NOT_A_VALIDATOR)
        refusal = None if applicant.replaces else self.admission_refusal()
        if refusal := refusal or self.validate_applicant(applicant):
            return refusal
        pending = {request.member: request for request in self.join_requests}
        request = pending.pop(applicant, JoinRequest(applicant, ()))
        approvers = tuple(dict.fromkeys((*request.approvers, slot)))
        self._root = None
        if is_enough or sum(map(self.may_approve, approvers)) >= self.approvals_needed(applicant):
            # Requests with the same name or key can no longer be approved.
            self.join_requests = tuple(
                other
                for other in pending.values()
                if other.member.identity != applicant.identity
                and name_key(other.member.nickname) != name_key(applicant.nickname)
            )
            if applicant.replaces:
                self._remove(applicant.replaces)
            sponsor = approvers[:1] if applicant.guest else ()
            return self._add(msgspec.structs.replace(applicant, sponsor=sponsor))
        if slot in request.approvers:
            return Receipt(ReceiptCode.APPROVED_ALREADY)
        if not request.approvers:
            own_requests = [
                other.member for other in pending.values() if other.approvers[0] == slot
            ]
            for oldest in own_requests[: max(len(own_requests) - self.requests_max + 1, 0)]:
                del pending[oldest]
        self.join_requests = (*pending.values(), JoinRequest(applicant, approvers))
        return DONE

    def _add(self, member: Member) -> int:
        slot = len(self.members)
        self.members = (*self.members, member)
        self._slots_by_key_id = {**self._slots_by_key_id, key_id(member.identity): slot}
        self._slots_by_name = {**self._slots_by_name, name_key(member.nickname): slot}
        if not member.guest:
            self.computer_slots = (*self.computer_slots, slot)
        return slot

    def guests(self) -> list[Member]:
        """Return the guests who have not been removed."""
        return [member for member in self.members if member.guest and not member.removed]

    @property
    def removed_count(self) -> int:
        """The number of members who were removed, also by the restoring of their seats."""
        return len(self.members) - len(self._slots_by_name)

    @property
    def guest_count(self) -> int:
        """The number of guests who have not been removed."""
        return len(self._slots_by_name) - sum(not self.is_removed(s) for s in self.computer_slots)

    @property
    def guests_max(self) -> int:
        """The most guests that the table seats at the same time (PROTOCOL 13.3)."""
        return GUESTS_MAX if self.is_hall else PARTY_GUESTS_MAX

    @property
    def requests_max(self) -> int:
        """The most pending join requests of which one validator can be the first approver."""
        if not self.is_hall:
            return REQUESTS_PER_VALIDATOR
        return HALL_REQUESTS_MAX // len(self.validator_slots)

    def may_approve(self, slot: int) -> bool:
        """Return True if the member is a validator that is neither convicted nor removed."""
        return slot in self.validator_slots and not self._is_barred(slot)

    def admission_refusal(self) -> Receipt | None:
        """Return a refusal if the table has ended or is locked, and thus admits nobody."""
        if self.has_ended:
            return Receipt(ReceiptCode.GAME_OVER)
        return Receipt(ReceiptCode.LOCKED) if self.is_locked else None

    def validate_applicant(self, applicant: Member) -> Receipt | None:
        """Return a refusal if the table is full or the applicant's name or keys are taken.

        The name of a removed member is free, and so is that of the guest that `applicant` replaces.
        """
        if len(self.members) >= (GUEST_SLOTS_MAX if applicant.guest else PLAYERS_MAX):
            return Receipt(ReceiptCode.TABLE_FULL, (len(self.members),))
        slot = self.slot_of(key_id(applicant.identity))
        if slot is not None and self.is_removed(slot):
            return Receipt(ReceiptCode.REMOVED)
        for old in applicant.replaces:
            if old >= len(self.members) or self.is_removed(old):
                return Receipt(ReceiptCode.NO_SUCH_PLAYER, (old,))
            if not (applicant.guest and self.members[old].guest):
                return Receipt(ReceiptCode.NOT_A_GUEST)
            # Standings go by the name, and the approving players are shown nothing else.
            is_namesake = self.slot_named(applicant.nickname) == old
            if self.rules_version >= SEAT_MOVES_RULES and not is_namesake:
                return Receipt(ReceiptCode.JOIN_INVALID)
        if (
            self.slot_named(applicant.nickname) not in (None, *applicant.replaces)
            or slot is not None
            or not self._is_key_unused(applicant.consensus_key)
        ):
            return Receipt(ReceiptCode.DUPLICATE_MEMBER)
        if applicant.guest and not applicant.replaces and self.guest_count >= self.guests_max:
            code = ReceiptCode.TABLE_FULL if self.is_hall else ReceiptCode.PARTY_FULL
            return Receipt(code, (self.guests_max,))
        return None

    def find_applicant(self, request_hash: bytes) -> Member | None:
        """Return the applicant of the pending join request with this `request_id`, or None."""
        for request in self.join_requests:
            if request_id(request.member) == request_hash:
                return request.member
        return None

    # Motions.

    def approvals_needed(self, subject: Motion | Member) -> int:
        """Return how many validators must approve a motion or an applicant (PROTOCOL 13.3, 13.5).

        Admitting or removing a computer takes a quorum. A bare majority could otherwise make itself
        a quorum, or shut out a player who waits for a vote. So does opening a hall, because every
        computer has to carry its load. Anything else takes a majority.
        """
        count = len(self.validator_slots)
        if isinstance(subject, OpenHall):
            return quorum(count)
        member = self.members[subject.slot] if isinstance(subject, Remove) else subject
        return quorum(count) if isinstance(member, Member) and not member.guest else count // 2 + 1

    def open_motions(self, time_ms: int) -> dict[Motion, tuple[int, ...]]:
        """Map each motion that has valid approvals at block time `time_ms` to its approvers."""
        motions: dict[Motion, tuple[int, ...]] = {}
        for approval in self._valid_approvals(time_ms):
            motions[approval.motion] = (*motions.get(approval.motion, ()), approval.approver)
        return motions

    def _valid_approvals(self, time_ms: int) -> tuple[Approval, ...]:
        return tuple(
            approval
            for approval in self.approvals
            if time_ms < approval.time_ms + APPROVAL_MS and self.may_approve(approval.approver)
        )

    def validate_removal(self, slot: int, motion: Removal) -> Receipt | None:
        """Return a refusal unless the member in `slot` may approve this removal.

        `RemoveGuests` may name guests who are already removed, as long as one is not.
        """
        if not self.may_approve(slot):
            return Receipt(ReceiptCode.NOT_A_VALIDATOR)
        last = max(motion.slots, default=0)
        if last >= len(self.members) or not (targets := self.targets_of(motion)):
            return Receipt(ReceiptCode.NO_SUCH_PLAYER, (last,))
        if isinstance(motion, RemoveGuests):
            computer = next((target for target in targets if not self.members[target].guest), None)
            return None if computer is None else Receipt(ReceiptCode.NO_SUCH_PLAYER, (computer,))
        if last in self.validator_slots and not faults_tolerated(len(self.validator_slots)):
            return Receipt(ReceiptCode.VOTE_IS_NEEDED)
        return None

    def targets_of(self, motion: Removal) -> tuple[int, ...]:
        """Return the slots of the members that a valid motion would still remove."""
        return tuple(slot for slot in motion.slots if not self.is_removed(slot))

    def would_pass(self, slot: int, motion: Motion, time_ms: int) -> bool:
        """Return True if an approval by the validator in `slot` would decide the motion."""
        approvers = self.open_motions(time_ms).get(motion, ())
        return len(approvers) + (slot not in approvers) >= self.approvals_needed(motion)

    def approve_motion(self, slot: int, motion: Motion, time_ms: int) -> None:
        """Record or renew a validator's approval, and carry the motion out if that decides it.

        The caller has checked that the validator may approve the motion.
        """
        self._root = None
        if self.would_pass(slot, motion, time_ms):
            match motion:
                case Remove() | RemoveGuests():
                    targets = self.targets_of(motion)
                    guests = (target for target in targets if self.members[target].guest)
                    self.removed_guests = tuple(sorted((*self.removed_guests, *guests)))
                    self._remove(targets)
                case EndGame():
                    self.end()
                case OpenHall():
                    self.open_hall()
            return
        valid = self._valid_approvals(time_ms)
        own = [other for other in valid if other.approver == slot and other.motion != motion]
        kept = own[-(APPROVALS_PER_VALIDATOR - 1) :]
        others = [other for other in valid if other.approver != slot or other in kept]
        self.approvals = (*others, Approval(slot, motion, time_ms))

    def end(self) -> None:
        """Mark the table as due to end, after a majority vote or after the game's last hand."""
        self._must_end, self._root = True, None
        self._drop_approvals(EndGame())

    def open_hall(self) -> None:
        """Make the table a hall, at its genesis or after a vote."""
        self.is_hall, self._root = True, None
        self._drop_approvals(OpenHall())

    def _remove(self, slots: Sequence[int]) -> None:
        members = list(self.members)
        for slot in slots:
            members[slot] = msgspec.structs.replace(members[slot], wants_vote=0, removed=1)
        names = {name: s for name, s in self._slots_by_name.items() if not members[s].removed}
        self.members, self._slots_by_name, self._root = tuple(members), names, None
        self.approvals = tuple(
            approval
            for approval in self.approvals
            if not isinstance(approval.motion, Removal) or self.targets_of(approval.motion)
        )
        self.join_requests = tuple(
            request
            for request in self.join_requests
            if not any(map(self.is_removed, request.member.replaces))
        )

    def _drop_approvals(self, motion: Motion) -> None:
        self.approvals = tuple(other for other in self.approvals if other.motion != motion)

    def _replace(self, slot: int, member: Member) -> None:
        if member != self.members[slot]:
            self.members = (*self.members[:slot], member, *self.members[slot + 1 :])
            self._root = None

    # Absences and convictions.

    def _report_absent(self, slot: int, slots: Sequence[int]) -> None:
        """Store which other validators the member in `slot` reports as absent.

        Only the f lowest of `slots` are kept, where f is the number of faults tolerated, because a
        validator that can reach a quorum is missing at most f others.
        """
        validators = self.validator_slots
        limit = faults_tolerated(len(validators))
        absent = sorted(other for other in validators if other in slots and other != slot)
        member = self.members[slot]
        self._replace(slot, msgspec.structs.replace(member, reported_absent=tuple(absent[:limit])))

    def is_inactive(self, slot: int) -> bool:
        """Return True if the member counts as absent.

        A validator counts as absent while a quorum of validators reports it as absent. If it still
        does at the end of an epoch, it stays so until it asks to vote again.
        """
        if self.members[slot].dropped:
            return True
        reports = sum(slot in self.members[other].reported_absent for other in self.validator_slots)
        return reports >= quorum(len(self.validator_slots))

    def convict(self, slot: int, kind: OffenceKind) -> str | None:
        """Permanently record a member's offence. Return an error if it is already convicted."""
        member = self.members[slot]
        if member.offence:
            return f"member {slot} is already convicted"
        self._replace(slot, msgspec.structs.replace(member, offence=kind.value, wants_vote=0))
        return None

    # Epoch changes.

    def next_validators(self) -> tuple[int, ...]:
        """Return the sorted slots (member numbers) of the next validators, if the epoch ended now.

        Validators that were convicted of cheating or removed are dropped. Absent validators are
        either all kept or all dropped. They are dropped if the set can survive more additional
        failures without them, or if another validator is leaving and the active ones that remain
        would not be a quorum.

        Members that ask to become validators are added in an order that rotates with each epoch. So
        that established validators keep control, at most max(1, f) are added, where f is the number
        of faults that the remaining validators tolerate.

        The result is empty if too few validators would remain. The table then has to end.
        """
        return self._cached_next_validators()[1]

    def _cached_next_validators(self) -> tuple[tuple[Member, ...], tuple[int, ...], bool]:
        # This runs for every block, but the result changes only when the member records do.
        cache = self._next_cache
        if cache is None or cache[0] is not self.members:
            next_slots = self._choose_validators()
            differs = next_slots != tuple(sorted(self.validator_slots))
            cache = self._next_cache = (self.members, next_slots, differs)
        return cache

    def _choose_validators(self) -> tuple[int, ...]:
        remaining = self._remaining_validators()
        candidates = [*filter(self._is_candidate, self.computer_slots)]
        candidates.sort(key=lambda slot: (slot - self.epoch) % len(self.members))
        openings = min(
            max(1, faults_tolerated(len(remaining))), max(TABLE_VALIDATORS_MAX - len(remaining), 0)
        )
        next_slots = tuple(sorted((*remaining, *candidates[:openings])))
        needed = min(VALIDATORS_MIN, len(self.validator_slots))
        return next_slots if remaining and len(next_slots) >= needed else ()

    def _is_candidate(self, slot: int) -> bool:
        """Return True if the member is a follower that is waiting to become a validator."""
        return (
            bool(self.members[slot].wants_vote)
            and slot not in self.validator_slots
            and not self._is_barred(slot)
            and not self.is_inactive(slot)
        )

    def _remaining_validators(self) -> list[int]:
        """Return the current validators that stay in the next epoch."""
        remaining = [
            slot
            for slot in self.validator_slots
            if self.members[slot].wants_vote and not self._is_barred(slot)
        ]
        active = [slot for slot in remaining if not self.is_inactive(slot)]
        if not active:
            return remaining
        spare = faults_tolerated(len(remaining)) - (len(remaining) - len(active))
        is_blocked = spare < 0 and len(remaining) < len(self.validator_slots)
        return active if is_blocked or faults_tolerated(len(active)) > max(spare, 0) else remaining

    def _is_barred(self, slot: int) -> bool:
        member = self.members[slot]
        return bool(member.offence or member.removed)

    @property
    def needs_new_epoch(self) -> bool:
        """True if the validator set is about to change, or a validator asked for a new epoch."""
        return self._must_renew or self._cached_next_validators()[2]

    @property
    def lacks_validators(self) -> bool:
        """True if the table ended for lack of validators, not by a vote or its time limit."""
        return self.has_ended and not self._must_end

    @property
    def is_ending(self) -> bool:
        """True if the table ends with this epoch: `end` was called, or too few validators stay."""
        return self._must_end or not self._cached_next_validators()[1]

    def is_change_due(self, time_ms: int, *, in_play: bool) -> bool:
        """Return True if a validator change is due, which blocks new rolls until the epoch ends.

        If the epoch has bets or rolls (`in_play`), no change is due before `EPOCH_MS_MIN` has
        passed, which limits how often changes interrupt play. Ending the table is due at once,
        because it happens only once.
        """
        if self.is_ending:
            return True
        return self.needs_new_epoch and not (in_play and time_ms < self.start_ms + EPOCH_MS_MIN)

    def seal(self, time_ms: int) -> None:
        """Start the next epoch: install its validators and keys.

        All approvals and reports of absence are discarded, because the next validators could not
        tell whether this epoch's quorum has invented them. If the table is ending, the validators
        stay the same, so that the table's end can be proven like any other epoch change.
        """
        previous_slots = self.validator_slots
        self.has_ended = self.is_ending
        next_slots = previous_slots if self.has_ended else self.next_validators()
        self.members = members = tuple(
            member
            if member.guest
            else msgspec.structs.replace(
                member,
                previous_keys=(member.keys,) if slot in previous_slots else (),
                keys=member.next_keys,
                reported_absent=(),
                dropped=int(self.is_inactive(slot)),
            )
            for slot, member in enumerate(self.members)
        )
        self.epoch += 1
        self.start_ms = time_ms
        self.validator_slots = tuple(
            sorted(next_slots, key=lambda slot: members[slot].consensus_key)
        )
        self._must_renew = False
        self.join_requests = self.approvals = ()
        self._root = None


_SIGNED_TWICE = "signed twice: cheating, or two copies"
"""Two running copies of an honest player's data directory leave the same evidence as a cheater."""
OFFENCES = {
    OffenceKind.TWO_NOTARIZE: f"{_SIGNED_TWICE} (voted for two blocks in one view)",
    OffenceKind.NULLIFY_AND_FINALIZE: f"{_SIGNED_TWICE} (voted to skip and to finalize one view)",
    OffenceKind.TWO_FINALIZE: f"{_SIGNED_TWICE} (voted to finalize two blocks in one view)",
    OffenceKind.TWO_DEALINGS: f"{_SIGNED_TWICE} (dealt two conflicting sets of dice secrets)",
    OffenceKind.FALSE_SHARE: "cheated: revealed a false share of a dice secret",
    OffenceKind.FALSE_DEALING: "cheated: dealt dice secrets that could not be reconstructed",
}
"""Player-facing description of each offence. Each text follows the offender's name."""


def offence_text(member: Member) -> str:
    """Return a description of the member's proven offence, or "" if it has none."""
    return OFFENCES[OffenceKind(member.offence)] if member.offence else ""


def conviction_text(name: str, offence: str, *, votes: bool) -> str:
    """Return the message that tells players that a member was convicted of an offence.

    Pass `votes=True` if the member is still a validator, which it remains until the epoch ends.
    """
    consequence = "will lose their vote" if votes else "can no longer vote"
    return f"{name} {consequence}, because {name} {offence}"


def member_to_dict(membership: Membership, slot: int) -> dict[str, object]:
    """Return a member's name, role and conviction status as a JSON-serializable dict."""
    member = membership.members[slot]
    return {
        "name": member.nickname,
        "guest": bool(member.guest),
        "votes": slot in membership.validator_slots,
        "wants_vote": bool(member.wants_vote),
        "inactive": membership.is_inactive(slot),
        "cheated": bool(member.offence),
        "offence": offence_text(member),
        "removed": bool(member.removed),
    }


def validate_applicant_name(join: Join) -> str | None:
    """Return why the name in a join request is invalid, or None. Only a computer can be a table."""
    validate = validate_person_name if join.guest else validate_name
    return validate("your name", join.member.nickname)


def verify_join_request(envelope: bytes, chain_id: bytes, verify: Verify) -> Member | None:
    """Verify a join request signed for this chain, and return the applicant's member record.

    Return None if the request is malformed or its keys, nickname or signatures are invalid.
    """
    try:
        parsed = parse_envelope(envelope)
        join = decode_as(parsed.payload, Join)
    except DecodeError:
        return None
    member_keys = join.member
    key = PublicKey(member_keys.identity)
    if (
        not is_acceptable_key(key)
        or not is_acceptable_key(member_keys.consensus_key)
        or validate_applicant_name(join)
        or not verify_envelope(verify, key, Domain.JOIN, chain_id, parsed)
    ):
        return None
    if join.guest:
        member_keys = msgspec.structs.replace(member_keys, binding=b"")
    elif not are_keys_proven(member_keys.keys, join.proof, key, chain_id, verify):
        return None
    return msgspec.structs.replace(new_member(member_keys, votes=False), guest=join.guest)
