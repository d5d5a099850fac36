"""Signed actions that wait for a block, and every action that a block may need again (PROTOCOL 11.8).

An action is decoded and its signature verified once, here, whether it comes by gossip or inside a
block. Bounds are per player, so that one player's flood never takes another's place.
"""

from collections.abc import Callable, Iterator, Sequence
from typing import Annotated, Protocol, TypeAlias

import msgspec

from consensus.crypto.signing import (
    Domain,
    Envelope,
    KeyId,
    PublicKey,
    Signer,
    Verify,
    parse_envelope,
    sign_envelope,
    verify_envelope,
)
from consensus.encoding import (
    DecodeError,
    Record,
    decode_as,
    encode_array,
    encode_common,
    encode_uint,
)
from consensus.protocol.messages import ACTION_BYTES_MAX
from node.game.operations import Operation, weight_of
from node.game.players import Account
from node.replica.membership import MemberOperation

OPERATIONS_PER_ACTION_MAX = 3_500
"""Operations under one signature; at up to 18 bytes each they fit an action."""
ACTIONS_AHEAD_MAX = 16
"""How far a player's actions may run ahead of the state: what one block interval can need."""
OPERATIONS_PER_BLOCK_MAX = 8_192
"""Keeps one block's execution near 40 ms on a laptop core, well below a timer of the engine."""


AnyOperation: TypeAlias = Operation | MemberOperation
"""What an action may hold: moves in a game, and changes of who belongs to the table."""


class ActionBody(Record, frozen=True):
    """What an action signs: the player's next number and its operations, applied in order."""

    seq: Annotated[int, msgspec.Meta(ge=1, le=2**63 - 1)]
    operations: Annotated[
        tuple[AnyOperation, ...], msgspec.Meta(min_length=1, max_length=OPERATIONS_PER_ACTION_MAX)
    ]


class Roster(Protocol):
    """The members that may act, as some state has them."""

    def slot_of(self, kid: KeyId) -> int | None:
        """Return the member with this key id, or None for a stranger."""
        ...

    def identity_of(self, slot: int) -> PublicKey:
        """Return a member's identity key."""
        ...


class Action(msgspec.Struct, frozen=True, gc=False):
    """A verified action with the bytes that travel and are stored."""

    player: int
    seq: int
    operations: tuple[AnyOperation, ...]
    envelope: bytes
    weight: int
    """As how many operations it counts."""

    def is_same(self, envelope: bytes) -> bool:
        """Say whether an envelope signs the same; its signature may be another (PROTOCOL 3)."""
        if envelope == self.envelope:
            return True
        return parse_envelope(envelope).payload == parse_envelope(self.envelope).payload


class Mempool:
    """Actions by player and number, with a memory of what was verified."""

    def __init__(self, chain_id: bytes, verify: Verify) -> None:
        """Start empty; `prune` tells what is final."""
        self._chain_id = chain_id
        self._verify = verify
        self._waiting: list[dict[int, Action]] = []
        self._known: dict[bytes, Action] = {}
        self._final: tuple[int, ...] = ()
        self.changes = 0
        """How often an action came: what is worked out for a state holds until then, for only final ones go."""

    def __len__(self) -> int:
        return sum(map(len, self._waiting))

    def find(self, envelope: bytes, roster: Roster, *, trusted: bool = False) -> Action | str:
        """Return the action of an envelope, verified now or before, or what is wrong with it.

        `roster` is that of the state on which the action is to be applied.

        `trusted` skips the signature: the envelope comes from a block that this node has stored. It is
        kept as well, for that block may lose to another one.
        """
        found = self.open(envelope, roster, trusted=trusted)
        if isinstance(found, Action) and self._is_news(found):
            self.add(found)
        return found

    def open(self, envelope: bytes, roster: Roster, *, trusted: bool = False) -> Action | str:
        """Do as `find`, but keep nothing."""
        known = self._known.get(envelope)
        if known is not None:
            return known
        try:
            parsed = parse_envelope(envelope)
            found = self._read(parsed, envelope, roster)
        except DecodeError as error:
            return f"action does not parse: {error}"
        if isinstance(found, str) or trusted:
            return found
        if not self._is_signed(parsed, roster.identity_of(found.player)):
            return "action whose signature does not verify"
        return found

    def admit(self, parsed: Envelope, envelope: bytes, roster: Roster) -> str | None:
        """Take an action from gossip; the text says what its sender did wrong.

        Old, repeated and far-ahead actions are dropped without a word: they happen. So do those of
        members that are not final here yet, when this node is behind.
        """
        if envelope in self._known or roster.slot_of(parsed.kid) is None:
            return None
        try:
            found = self._read(parsed, envelope, roster)
        except DecodeError as error:
            return f"action does not parse: {error}"
        if isinstance(found, str):
            return found
        if self._is_news(found):
            if not self._is_signed(parsed, roster.identity_of(found.player)):
                return "action whose signature does not verify"
            self.add(found)
        return None

    def add(self, action: Action) -> None:
        """Keep a verified action until a final block is past it."""
        waiting = self._waiting[action.player]
        if action.seq in waiting:  # an own one that was forgotten, or another device's
            del self._known[waiting[action.seq].envelope]
        waiting[action.seq] = action
        self._known[action.envelope] = action
        self.changes += 1

    def has(self, player: int, seq: int) -> bool:
        """Say whether a player's action with this number waits here."""
        return player < len(self._waiting) and seq in self._waiting[player]

    def prune(self, final_seqs: Sequence[int]) -> None:
        """Forget what the final state, with these last numbers, has behind it."""
        self._final = tuple(final_seqs)
        while len(self._waiting) < len(final_seqs):
            self._waiting.append({})
        for waiting, final_seq in zip(self._waiting, final_seqs, strict=True):
            if waiting:
                for seq in [seq for seq in waiting if seq <= final_seq]:
                    del self._known[waiting.pop(seq).envelope]

    def _is_news(self, action: Action) -> bool:
        """Say whether the number is within reach and free: a second action for it has to wait."""
        if action.player >= len(self._final):
            return False  # a newcomer that is not final here yet
        final = self._final[action.player]
        return (
            final < action.seq <= final + ACTIONS_AHEAD_MAX
            and action.seq not in self._waiting[action.player]
        )

    def _read(self, parsed: Envelope, envelope: bytes, roster: Roster) -> Action | str:
        if len(envelope) > ACTION_BYTES_MAX:
            return f"action of {len(envelope)} bytes; the limit is {ACTION_BYTES_MAX}"
        player = roster.slot_of(parsed.kid)
        if player is None:
            return "action of no player at this table"
        body = decode_as(parsed.payload, ActionBody)
        action = Action(player, body.seq, body.operations, envelope, weight_of(body.operations))
        if action.weight > OPERATIONS_PER_ACTION_MAX:
            return f"action of {action.weight} operations; the limit is {OPERATIONS_PER_ACTION_MAX}"
        return action

    def _is_signed(self, parsed: Envelope, key: PublicKey) -> bool:
        return verify_envelope(self._verify, key, Domain.ACTION, self._chain_id, parsed)

    def next_ms(self, accounts: Sequence[Account]) -> int | None:
        """Return the agreed time from which a block may hold what waits, None if nothing does."""
        if not self._known:
            return None
        free_ms = [
            account.free_ms
            for waiting, account in zip(self._waiting, accounts, strict=False)
            if account.seq + 1 in waiting
        ]
        return min(free_ms) if free_ms else None

    def next_actions(
        self, seqs: Sequence[int], height: int, bytes_max: int, *, free: Callable[[int], bool]
    ) -> list[Action]:
        """Return what a block at `height` takes, in its order: players rotated, then numbers.

        Of the players who are `free` each has the same part of the block, and after that what the
        others left of theirs. Only the next action of the first one may be greater than its part, so
        that no action is too great for ever.
        """
        waits = [
            player
            for player in rotation(len(seqs), height)
            if player < len(self._waiting) and seqs[player] + 1 in self._waiting[player]
        ]
        picked: dict[int, list[Action]] = {player: [] for player in waits if free(player)}
        # A part of the bytes and one of the operations, whichever is greater, as one integer.
        whole = left = bytes_max * OPERATIONS_PER_BLOCK_MAX
        spent = dict.fromkeys(picked, 0)
        for part in (whole // max(len(picked), 1), whole):
            for player, taken in picked.items():
                waiting, seq = self._waiting[player], seqs[player] + len(taken)
                while (action := waiting.get(seq + 1)) is not None:
                    size, operations = len(action.envelope) + 3, action.weight
                    cost = max(size * OPERATIONS_PER_BLOCK_MAX, operations * bytes_max)
                    if left < whole and (cost > left or spent[player] + cost > part):
                        break
                    taken.append(action)
                    spent[player] += cost
                    left -= cost
                    seq += 1
        return [action for taken in picked.values() for action in taken]

    def beyond(self, seqs: Sequence[int], bytes_max: int) -> Iterator[bytes]:
        """Yield envelopes that a state with these numbers does not hold, up to a size.

        First the next one of each player, so that nobody's many keep those of others from going out.
        """
        for ahead in range(1, ACTIONS_AHEAD_MAX + 1):
            for waiting, seq in zip(self._waiting, seqs, strict=False):
                action = waiting.get(seq + ahead) if waiting else None
                if action is not None and len(action.envelope) <= bytes_max:
                    bytes_max -= len(action.envelope)
                    yield action.envelope


def rotation(players: int, height: int) -> Sequence[int]:
    """Return the players in the order of a block: nobody is first for ever."""
    start = height % players
    return (*range(start, players), *range(start))


def sign_action(
    signer: Signer, chain_id: bytes, player: int, seq: int, operations: Sequence[AnyOperation]
) -> Action:
    """Return a new action of this node's player: it signs an `ActionBody`."""
    body = encode_array((encode_uint(seq), encode_array([*map(encode_common, operations)])))
    envelope = sign_envelope(signer, Domain.ACTION, chain_id, body)
    return Action(player, seq, tuple(operations), envelope, weight_of(operations))
