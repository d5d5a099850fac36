"""Agree on the next game's table when this one has stopped (PROTOCOL 17).

The protocol needs no consensus and has no coordinator. Each player who wants to go on sends a
*consent* with the terms. Each consenting node builds the descriptor by itself, from the consents
and from its own result of the old table, and adds its acceptance to its consent. A node that holds
an acceptance from every founder has the new table, and sends it to the others.

A node therefore never signs stacks or terms that another node has chosen. Nodes that are a block
apart build different descriptors, until one has caught up and signs again.

Consents describe a state and are repeated, so lost, reordered or outdated ones need no handling.
This module does no I/O and reads no clock. `node/lifecycle/next_game.py` drives it.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Annotated

import msgspec
from msgspec.structs import replace

from consensus.crypto.signing import key_id
from consensus.encoding import Bytes32, DecodeError, Record, decode_as, digest, encode
from node.game.params import (
    CHIPS_MAX,
    PEOPLE_MAX,
    PLAYERS_MAX,
    GameParams,
    decode_params,
    encode_params,
    validate_params,
)
from node.game.registry import rules_of_table
from node.group.summary import PlayerResult
from node.replica.genesis import (
    ACCEPT_BYTES_MAX,
    MEMBERS_MAX,
    NONCE_BYTES,
    Addresses,
    Descriptor,
    MemberKeys,
    ParamsBytes,
    build_descriptor,
    color_order,
    name_id,
    validate_members,
)
from node.replica.names import validate_name
from node.storage.keystore import Keys
from node.storage.table_file import (
    Table,
    is_accepted_by,
    sign_accept,
    validate_addresses,
)
from transport.rate_limit import TokenBucket

NEXT_GAME_FRAME = 141
FRAME_BYTES_MAX = 64 << 10
"""A consent with 16 founders and 1,024 excluded members takes about 55 KiB."""
FRAMES_PER_SECOND = 10
FRAMES_BURST = 30
"""Frames from one peer beyond this rate are dropped. An honest peer repeats what was lost."""
REPEAT_MS = 1_000
CONSENT_LIFETIME_MS = 4 * REPEAT_MS
"""A consent that is not repeated for this long is withdrawn."""
SIGNING_GRACE_MS = 2_000
"""How long a founder has to sign the same descriptor, before `start` can leave it out."""
ALONE_DELAY_MS = 7_000
"""Time without any link before a node founds a table alone.

It lets a node that has just started, or whose peers have just moved on, find their table first. The
node with the greater key dials only after 5 s (`backoff.DIRECT`).
"""
SIGNATURE_LIFETIME_MS = 10_000
"""How long after signing a node still follows, although the old table has recovered."""

_Flag = Annotated[int, msgspec.Meta(ge=0, le=1)]
_Accept = Annotated[bytes, msgspec.Meta(max_length=ACCEPT_BYTES_MAX)]
_PER_FOUNDER = msgspec.Meta(max_length=MEMBERS_MAX)


class Terms(Record, frozen=True):
    """What the players agree to. `continues` is 1 if the next table is part of the same game."""

    keeps_stacks: _Flag
    params: ParamsBytes
    continues: _Flag = 0

    @property
    def id(self) -> str:
        """The text by which a client agrees to exactly these terms."""
        return digest("next-game-terms", encode(self)).hex()


class Founder(Record, frozen=True):
    """A consenting computer. `accept` signs the descriptor that it has built, or is empty."""

    member: MemberKeys
    addresses: Addresses
    votes: _Flag
    accept: _Accept


class Consent(Record, frozen=True, tag=0):
    """The sender's player wants a next game on these terms.

    Attributes:
        terms: The terms.
        is_proposal: 1 if the player chose the terms, 0 if the player agreed to an offer.
        sender: The sender's own entry.
        neighbors: The entries of the other founders to which the sender has a link. They let two
            computers without a link between them found a table together.
        excluded: The members that the sender has left out.
    """

    terms: Terms
    is_proposal: _Flag
    sender: Founder
    neighbors: Annotated[tuple[Founder, ...], _PER_FOUNDER]
    excluded: Annotated[tuple[Bytes32, ...], msgspec.Meta(max_length=PLAYERS_MAX)]


class Founded(Record, frozen=True, tag=1):
    """The next table, with the acceptance of every founder."""

    descriptor: Descriptor
    accepts: Annotated[tuple[_Accept, ...], _PER_FOUNDER]
    addresses: Annotated[tuple[Addresses, ...], _PER_FOUNDER]


@dataclass(frozen=True, slots=True, kw_only=True)
class Situation:
    """What this node knows about the old table. Members are named by their identity keys.

    Attributes:
        is_stopped: The table has ended or cannot make progress.
        computers: The nickname of each member that has a node and was not removed.
        linked: The other computers to which this node has a link.
        players: Each member's entry in this node's newest result, in slot order. It may be empty
            unless the table is stopped and `NextGameAgreement.needs_stacks` is true.
        may_found: False while this node must not sign, because it is joining a newer table.
    """

    is_stopped: bool = False
    computers: Mapping[bytes, str] = field(default_factory=dict)
    linked: frozenset[bytes] = frozenset()
    players: Sequence[PlayerResult] = ()
    may_found: bool = True


@dataclass(frozen=True, slots=True)
class Offer:
    """Terms, and the members who have consented to them, proposers first."""

    terms: Terms
    supporters: tuple[bytes, ...]


def same_terms(table: Table) -> Terms:
    """Return the terms of `continue`: the same game, with its rules and stacks."""
    return Terms(1, table.descriptor.params, 1)


def next_nonce(
    chain_id: bytes, founders: Iterable[MemberKeys], players: Sequence[PlayerResult]
) -> bytes:
    """Return the nonce of a table that follows the table `chain_id`.

    It covers the founders' closing stacks even if they are not kept. An acceptance therefore
    expires when the old game resumes.
    """
    stacks = {player.identity: player.stack for player in players}
    closing = tuple(stacks.get(founder.identity, 0) for founder in founders)
    return digest("next-game", encode((chain_id, closing)))[:NONCE_BYTES]


def founded_frame(table: Table) -> bytes:
    """Return the frame that lets a founder of `table` move there from the table before it."""
    return _frame(Founded(table.descriptor, table.accepts, table.addresses))


def validate_terms(table: Table, terms: Terms) -> str | None:
    """Return why a game on `terms` cannot follow `table`, or None. House edges are not checked."""
    if terms.continues and terms != same_terms(table):
        return "a game continues only with its own rules and stacks"
    if terms.params == table.descriptor.params:
        return None
    try:
        params = decode_params(terms.params)
    except DecodeError as error:
        return f"the rules cannot be decoded: {error}"
    if params.buy_in < 1:
        return "the buy-in must be at least 1, or nobody could bet"
    rules = rules_of_table(params.rules)
    return rules if isinstance(rules, str) else validate_params(params, MEMBERS_MAX)


def next_descriptor(
    table: Table, terms: Terms, founders: Mapping[bytes, Founder], players: Sequence[PlayerResult]
) -> Descriptor | None:
    """Return the descriptor that follows `table`, or None if the chips do not fit its limits.

    The founders who want a vote are the validators, or all of them if none does.
    """
    params = decode_params(terms.params)
    opening = {player.identity: player.stack for player in players if terms.keeps_stacks}
    members = sorted((entry.member for entry in founders.values()), key=lambda m: m.consensus_key)
    identities = [member.identity for member in members]
    room = CHIPS_MAX - sum(opening.get(identity, params.buy_in) for identity in identities)
    rebuys = _rebuys_so_far(params, players) if terms.continues else ()
    params = replace(params, bank=min(params.bank, room), rebuys_used=rebuys)
    if room < 0 or validate_params(params, len(members)):
        return None
    nonce = next_nonce(table.chain_id, members, players)
    # The result can come from a state that a sole founder has forged, with any names in it.
    names = (player.name for player in players if validate_name("nickname", player.name) is None)
    members.sort(key=lambda member: not founders[member.identity].votes)
    return build_descriptor(
        table.descriptor.name, nonce, members, encode_params(params),
        sum(entry.votes for entry in founders.values()) or None,
        group=table.descriptor.group, stacks=opening, keeps_stacks=bool(terms.keeps_stacks),
        continues=(table.descriptor.continues or table.chain_id) if terms.continues else b"",
        people=list(color_order(table.descriptor, names).values()),
    )  # fmt: skip


def _rebuys_so_far(
    params: GameParams, players: Sequence[PlayerResult]
) -> tuple[tuple[bytes, int], ...]:
    """Return `rebuys_used` for the table that continues the one with `params` and `players`."""
    counts = dict(params.rebuys_used)
    for player in players:
        counts[name_id(player.name)] = max(player.rebuys, counts.get(name_id(player.name), 0))
    limited = ((key, min(count, params.rebuys_max)) for key, count in counts.items())
    return tuple((key, count) for key, count in limited if count)[:PEOPLE_MAX]


class NextGameAgreement:
    """One node's part in the agreement. Times are monotonic, in milliseconds.

    The driver calls `step` after each other call, and at least every `REPEAT_MS`.
    """

    def __init__(self, table: Table, keys: Keys, now_ms: int) -> None:
        """Start without any consent, at the table that is to be replaced."""
        self.terms: Terms | None = None
        """The terms to which the local player has consented, or None."""
        self.founded: Table | None = None
        """The next table. The driver stores it, then sends `founded_frame`, and then moves."""
        self.may_have_voted = False
        """True if `founded` was signed earlier. A restored node may have been there already."""
        self.waiting_for: tuple[bytes, ...] = ()
        """The members that hold up the agreement, and that `start` would leave out."""
        self.is_left_alone = False
        """True if the others have gone, so that only `start` founds a table."""
        self._table = table
        self._keys = keys
        self._identity: bytes = keys.identity.public_key
        self._situation = Situation()
        self._is_proposal = False
        self._may_found_alone = False
        self._excluded: set[bytes] = set()
        self._consents: dict[bytes, tuple[Consent, int]] = {}
        """The newest consent of each peer, and the time at which it expires."""
        self._candidates: dict[bytes, Founded] = {}
        """The newest table that each peer has sent since the last step."""
        self._rates = defaultdict[bytes, TokenBucket](
            lambda: TokenBucket(FRAMES_PER_SECOND, FRAMES_BURST)
        )
        self._signed: dict[Descriptor, int] = {}
        """The descriptors that this node has signed recently, each with its expiry time."""
        self._signing_since_ms = self._last_linked_ms = now_ms
        self._last_frame: bytes | None = None
        self._repeat_at_ms = now_ms

    def consent(self, terms: Terms, *, is_proposal: bool) -> None:
        """Record that the local player wants a game on `terms`, which must be valid."""
        if terms != self.terms:
            self._excluded.clear()
            self._is_proposal = False
        self.terms = terms
        self._is_proposal |= is_proposal
        self._may_found_alone = self._is_proposal and self._situation.linked <= self._excluded

    def withdraw(self) -> None:
        """Withdraw the local player's consent, if there is one."""
        self.terms, self.waiting_for, self.is_left_alone = None, (), False

    def start(self, now_ms: int) -> None:
        """Stop waiting for the members in `waiting_for`. The local player must have consented."""
        self._exclude(set(self.waiting_for), now_ms)
        self._may_found_alone = self._situation.linked <= self._excluded

    def _exclude(self, members: set[bytes], now_ms: int) -> None:
        if members:
            self._excluded |= members
            self._signing_since_ms = now_ms

    @property
    def needs_stacks(self) -> bool:
        """True if the next step reads the closing stacks, which are expensive to compute."""
        return self.terms is not None or bool(self._candidates)

    @property
    def offer(self) -> Offer | None:
        """The terms to show to the player: those with the most consents, then the lowest key.

        Terms that nobody proposes any longer come last, so that bots cannot keep them alive.
        """
        backers = defaultdict[Terms, list[tuple[bool, bytes]]](list)
        for peer, (consent, _) in self._consents.items():
            backers[consent.terms].append((not consent.is_proposal, peer))
        if self.terms is not None:
            backers[self.terms].append((not self._is_proposal, self._identity))
        ranked = sorted(
            (min(members)[0], -len(members), sorted(members), terms)
            for terms, members in backers.items()
        )
        for _, _, members, terms in ranked:
            if validate_terms(self._table, terms) is None:
                return Offer(terms, tuple(identity for _, identity in members))
        return None

    def receive(self, peer: bytes, frame: bytes, now_ms: int) -> bool:
        """Keep a frame from an authenticated member for the next step. False if it is malformed."""
        if len(frame) > FRAME_BYTES_MAX:
            return False
        if self._rates[peer].take(1, now_ms):
            return True
        try:
            message: Consent | Founded = decode_as(frame[1:], Consent | Founded)  # type: ignore[arg-type]  # a union
        except DecodeError:
            return False
        if isinstance(message, Founded):
            self._candidates[peer] = message
            return True
        entries = (message.sender, *message.neighbors)
        if message.sender.member.identity != peer or not all(
            _is_valid(entry.member, entry.addresses) for entry in entries
        ):
            return False
        self._consents[peer] = message, now_ms + CONSENT_LIFETIME_MS
        return True

    def step(self, situation: Situation, own: Founder, now_ms: int) -> bytes | None:
        """Advance the agreement, and return a consent to send to all linked computers, if any.

        `own` is this node's entry, without an acceptance.
        """
        assert self.founded is None, "the agreement is complete"
        self._situation = situation
        if situation.linked:
            self._last_linked_ms = now_ms
        self._consents = {
            peer: (consent, expiry_ms)
            for peer, (consent, expiry_ms) in self._consents.items()
            if now_ms < expiry_ms and peer in situation.linked
        }
        self._signed = {signed: at_ms for signed, at_ms in self._signed.items() if now_ms < at_ms}
        candidates, self._candidates = self._candidates.values(), {}
        if table := next(filter(None, map(self._table_to_follow, candidates)), None):
            self.founded = self._with_known_addresses(table, own)
            self.may_have_voted = table.descriptor not in self._signed
        if not situation.is_stopped:
            self.withdraw()
        if self.terms is None or self.founded is not None:
            self._signing_since_ms = now_ms
            return None
        frame = self._advance(self.terms, own, now_ms)
        if frame == self._last_frame and now_ms < self._repeat_at_ms:
            return None
        self._last_frame, self._repeat_at_ms = frame, now_ms + REPEAT_MS
        return frame

    def _advance(self, terms: Terms, own: Founder, now_ms: int) -> bytes | None:
        """Sign if no linked computer is missing. Return the consent, or None once all signed."""
        for consent in self._agreeing():
            # A peer can only confirm what this node sees itself.
            if consent.sender.member.identity not in self._excluded:
                self._exclude(set(consent.excluded).intersection(self.waiting_for), now_ms)
        entries = self._entries(own)
        founders = dict(sorted(entries.items())[:MEMBERS_MAX])
        self.waiting_for = tuple(sorted(self._situation.linked - self._excluded - entries.keys()))
        self.is_left_alone = not (self.waiting_for or len(entries) > 1 or self._may_found_alone)
        is_too_early = not self._situation.linked and now_ms < self._last_linked_ms + ALONE_DELAY_MS
        descriptor = None
        may_found = self._situation.may_found and self._identity in founders
        if may_found and not (self.waiting_for or self.is_left_alone or is_too_early):
            descriptor = next_descriptor(self._table, terms, founders, self._situation.players)
        if descriptor is None:
            self._signing_since_ms = now_ms
        else:
            own = founders[self._identity] = replace(
                own, accept=sign_accept(self._keys, descriptor)
            )
            self._signed[descriptor] = now_ms + SIGNATURE_LIFETIME_MS
            ordered = [founders[member.identity] for member in descriptor.members]
            unsigned = tuple(
                entry.member.identity
                for entry in ordered
                if not _has_signed(entry.member, descriptor, entry.accept)
            )
            if not unsigned:
                accepts = tuple(entry.accept for entry in ordered)
                self.founded = Table(descriptor, accepts, tuple(e.addresses for e in ordered))
                return None
            if now_ms >= self._signing_since_ms + SIGNING_GRACE_MS:
                self.waiting_for = unsigned
        neighbors = tuple(founders[key] for key in founders if key in self._situation.linked)
        excluded = tuple(sorted(self._excluded))
        return _frame(Consent(terms, int(self._is_proposal), own, neighbors, excluded))

    def _agreeing(self) -> list[Consent]:
        """Return the consents to this node's terms, except those of excluded peers."""
        return [
            consent
            for peer, (consent, _) in sorted(self._consents.items())
            if consent.terms == self.terms and peer not in self._excluded
        ]

    def _entries(self, own: Founder) -> dict[bytes, Founder]:
        """Return the consenting computers by identity, except other ones that share a key."""
        situation = self._situation
        entries: dict[bytes, Founder] = {}
        for consent in self._agreeing():
            entries[consent.sender.member.identity] = consent.sender
            for entry in consent.neighbors:
                if entry.member.identity not in situation.linked:
                    entries.setdefault(entry.member.identity, entry)
        entries = {
            identity: entry
            for identity, entry in entries.items()
            if identity not in self._excluded
            and situation.computers.get(identity) == entry.member.nickname
        } | {self._identity: own}
        uses = Counter(key for entry in entries.values() for key in _key_ids(entry.member))
        return {
            identity: entry
            for identity, entry in entries.items()
            if entry is own or all(uses[key] == 1 for key in _key_ids(entry.member))
        }

    def _table_to_follow(self, message: Founded) -> Table | None:
        """Return a table that a peer has sent, if this node signed it to replace the old one.

        The acceptance itself proves the consent of a node that has restarted since. In that case
        the table must still be stopped, and the stacks current, so that an old acceptance is
        worthless once the game has gone on.
        """
        descriptor, situation = message.descriptor, self._situation
        table = Table(descriptor, message.accepts, message.addresses)
        nonce = next_nonce(self._table.chain_id, descriptor.members, situation.players)
        if not (descriptor in self._signed or (situation.is_stopped and descriptor.nonce == nonce)):
            return None
        if any(member.identity not in situation.computers for member in descriptor.members):
            return None  # A founder was removed after this node had signed.
        is_founder = sign_accept(self._keys, descriptor) in message.accepts
        return table if is_founder and table.validate() is None else None

    def _with_known_addresses(self, table: Table, own: Founder) -> Table:
        """Prefer the addresses that founders have sent themselves, because none are signed.

        This node will listen on the port of its own address, and cannot start without one.
        """
        entries = (*(consent.sender for consent, _ in self._consents.values()), own)
        known = {entry.member.identity: entry.addresses for entry in entries}
        addresses = tuple(
            known.get(member.identity, received)
            for member, received in zip(table.descriptor.members, table.addresses, strict=True)
        )
        return Table(table.descriptor, table.accepts, addresses)


def _frame(message: Consent | Founded) -> bytes:
    return bytes((NEXT_GAME_FRAME,)) + encode(message)


def _key_ids(member: MemberKeys) -> tuple[bytes, ...]:
    """Return the values that no two members of a table may share (PROTOCOL 3)."""
    return key_id(member.identity), key_id(member.consensus_key), member.dealing_key


# Every step and every repeated consent checks the same keys and signatures again.
_has_signed = lru_cache(maxsize=4 * MEMBERS_MAX)(is_accepted_by)


@lru_cache(maxsize=16 * MEMBERS_MAX)
def _is_valid(member: MemberKeys, addresses: tuple[str, ...]) -> bool:
    return not (validate_members((member,)) or validate_addresses(addresses))
