"""The mempool: signed actions that are waiting to be finalized (PROTOCOL 11.8).

Each action is decoded and its signature verified once, whether it arrives by gossip or inside a
block. All limits are per player, so one player's flood cannot displace another player's actions.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Annotated, TypeAlias

import msgspec

from consensus.crypto.signing import (
    Domain,
    Envelope,
    PublicKey,
    Signer,
    Verify,
    parse_envelope,
    sign_envelope,
    verify_envelope,
)
from consensus.encoding import DecodeError, Record, decode_as, encode, encode_array, encode_cached
from consensus.protocol.messages import ACTION_BYTES_MAX, FrameType, frame, guest_batches
from node.game.operations import Operation, total_weight
from node.game.players import Account
from node.replica.guest_budget import (
    GUEST_ACTION_BYTES_MAX,
    GUEST_ACTION_OPERATIONS_MAX,
    GUEST_ACTIONS_AHEAD_MAX,
)
from node.replica.membership import Member, MemberOperation, Membership

OPERATIONS_PER_ACTION_MAX = 2_800
"""Maximum operations under one signature. At up to 23 bytes each, they fit the action size
limit.
"""
ACTIONS_AHEAD_MAX = 16
"""How far the sequence number of a computer's action may be ahead of its last finalized one.

That is more actions than a player sends between two blocks.
"""
OPERATION_BYTES = GUEST_ACTION_BYTES_MAX // GUEST_ACTION_OPERATIONS_MAX
"""The least that an operation counts toward `Action.size`, because executing it takes time."""


AnyOperation: TypeAlias = Operation | MemberOperation
"""Any operation that an action can contain: a game operation or a membership operation."""


class ActionBody(Record, frozen=True):
    """The signed payload of an action: a sequence number and the operations to apply in order."""

    seq: Annotated[int, msgspec.Meta(ge=1, le=2**63 - 1)]
    operations: Annotated[
        tuple[AnyOperation, ...], msgspec.Meta(min_length=1, max_length=OPERATIONS_PER_ACTION_MAX)
    ]


class Action(msgspec.Struct, frozen=True, gc=False):
    """A verified batch of one player's operations, together with its signed envelope."""

    player: int
    seq: int
    operations: tuple[AnyOperation, ...]
    envelope: bytes
    weight: int
    """The number of operations in the action, as counted for the action and block limits.

    A `PlaceBets` operation counts once for each of its bets.
    """

    @property
    def size(self) -> int:
        """The bytes that the action takes of a block, and of the guests' budget."""
        return max(len(self.envelope), self.weight * OPERATION_BYTES)

    def is_same(self, envelope: bytes) -> bool:
        """Return True if `envelope` has this action's payload, whatever its signature.

        One payload can have several valid signatures (PROTOCOL 3).
        """
        if envelope == self.envelope:
            return True
        return parse_envelope(envelope).payload == parse_envelope(self.envelope).payload


def operations_in(envelope: bytes) -> tuple[AnyOperation, ...]:
    """Return the operations of an action from a final block, which needs no verification."""
    return decode_as(parse_envelope(envelope).payload, ActionBody).operations


class Mempool:
    """Verified pending actions, indexed by player and sequence number."""

    def __init__(self, chain_id: bytes, verify: Verify) -> None:
        """Create an empty mempool. Call `prune` with the final state before adding actions."""
        self._chain_id = chain_id
        self._verify = verify
        # only players with pending actions; the one who has waited longest comes first
        self._pending: dict[int, dict[int, Action]] = {}
        self._by_envelope: dict[bytes, Action] = {}
        # the same players -> the value of `changes` after their last addition, in that order
        self._added: dict[int, int] = {}
        self._final_accounts: Sequence[Account] = ()
        self._final_members: Sequence[Member] = ()
        self.changes = 0
        """The number of actions added so far, which tells callers when a cached result is stale.

        A result that was computed from the mempool and a chain state stays valid while this number
        is unchanged. Removals need not be counted, because only finalized actions are removed.
        """

    def __len__(self) -> int:
        return len(self._by_envelope)

    def verify_and_add(
        self, envelope: bytes, roster: Membership, *, trusted: bool = False
    ) -> Action | str:
        """Decode and verify an action, and keep it in the mempool if it is new.

        Args:
            envelope: The signed action.
            roster: The members in the state to which the action will be applied.
            trusted: Skip the signature check, because this node has made it before.

        Returns:
            The action, or an error message.
        """
        action = self.verify_action(envelope, roster, trusted=trusted)
        if isinstance(action, Action) and self._is_new(action):
            self.add(action)
        return action

    def verify_action(
        self, envelope: bytes, roster: Membership, *, trusted: bool = False
    ) -> Action | str:
        """Decode and verify an action like `verify_and_add`, but do not keep it."""
        cached = self._by_envelope.get(envelope)
        if cached is not None:
            return cached
        try:
            parsed = parse_envelope(envelope)
            action = self._decode(parsed, envelope, roster)
        except DecodeError as error:
            return f"malformed action: {error}"
        if isinstance(action, str) or trusted:
            return action
        if not self._is_signed(parsed, roster.identity_of(action.player)):
            return "action has an invalid signature"
        return action

    def add_from_peer(self, envelopes: Iterable[bytes], roster: Membership) -> str | None:
        """Add actions received by gossip. Stop with an error message if the sender is at fault.

        Old, duplicate and far-ahead actions are dropped silently, because honest peers send them
        too. So are actions by members whose admission this node has not finalized yet.
        """
        for envelope in envelopes:
            if envelope not in self._by_envelope and (fault := self._add_gossip(envelope, roster)):
                return fault
        return None

    def _add_gossip(self, envelope: bytes, roster: Membership) -> str | None:
        try:
            parsed = parse_envelope(envelope)
            if roster.slot_of(parsed.kid) is None:
                return None
            action = self._decode(parsed, envelope, roster)
        except DecodeError as error:
            return f"malformed action: {error}"
        if isinstance(action, str):
            return action
        if self._is_new(action):
            if not self._is_signed(parsed, roster.identity_of(action.player)):
                return "action has an invalid signature"
            self.add(action)
        return None

    def add(self, action: Action) -> None:
        """Keep a verified action until a final block has consumed its sequence number."""
        pending = self._pending.setdefault(action.player, {})
        if action.seq in pending:  # this node's action lost in a crash, or another device's
            del self._by_envelope[pending[action.seq].envelope]
        pending[action.seq] = action
        self._by_envelope[action.envelope] = action
        self.changes += 1
        self._added.pop(action.player, None)
        self._added[action.player] = self.changes

    def has(self, player: int, seq: int) -> bool:
        """Return True if the mempool has the player's action with this sequence number."""
        return seq in self._pending.get(player, ())

    def players(self) -> Iterable[int]:
        """Return the players who have pending actions, first the one who has waited longest.

        A player's wait starts again whenever one of their actions becomes final.
        """
        return self._pending.keys()

    def players_since(self, changes: int) -> Iterator[int]:
        """Yield the players with a pending action that was added after `changes` had this value."""
        for player, added in reversed(self._added.items()):
            if added <= changes:
                return
            yield player

    def actions_after(self, player: int, seq: int) -> list[Action]:
        """Return the player's pending actions that follow number `seq` without a gap, in order."""
        pending = self._pending.get(player, {})
        actions: list[Action] = []
        while action := pending.get(seq + len(actions) + 1):
            actions.append(action)
        return actions

    def prune(self, accounts: Sequence[Account], roster: Membership) -> None:
        """Drop the actions that no block can take after the final state that has these parts."""
        self._final_accounts, self._final_members = accounts, roster.members
        for player, pending in [*self._pending.items()]:
            member = roster.members[player]
            if member.is_removed_guest:
                obsolete = [*pending]
            else:
                obsolete = [seq for seq in pending if seq <= accounts[player].seq]
            if not obsolete:
                continue
            for seq in obsolete:
                del self._by_envelope[pending.pop(seq).envelope]
            del self._pending[player]
            if pending:
                self._pending[player] = pending  # The player's wait starts again.
            else:
                del self._added[player]

    def _is_new(self, action: Action) -> bool:
        """Return True if the action's sequence number is unused and in the accepted window.

        An action also replaces a larger one with its number (PROTOCOL 11.8). A cheater could
        otherwise make one validator insist on an action for which the leaders have no room
        (PROTOCOL 12.5).
        """
        if action.player >= len(self._final_members):
            return False  # this node has not finalized the player's admission yet
        member, final = self._final_members[action.player], self._final_accounts[action.player].seq
        if member.is_removed_guest:
            return False
        if self.has(action.player, action.seq):
            return action.size < self._pending[action.player][action.seq].size
        return final < action.seq <= final + actions_ahead_max(member)

    def _decode(self, parsed: Envelope, envelope: bytes, roster: Membership) -> Action | str:
        player = roster.slot_of(parsed.kid)
        if player is None:
            return "action is not from a player at this table"
        bytes_max, weight_max = ACTION_BYTES_MAX, OPERATIONS_PER_ACTION_MAX
        if roster.members[player].guest:
            bytes_max, weight_max = GUEST_ACTION_BYTES_MAX, GUEST_ACTION_OPERATIONS_MAX
        if len(envelope) > bytes_max:
            return f"action has {len(envelope)} bytes; the limit is {bytes_max}"
        body = decode_as(parsed.payload, ActionBody)
        weight = total_weight(body.operations)
        if weight > weight_max:
            return f"action has {weight} operations; the limit is {weight_max}"
        return Action(player, body.seq, body.operations, envelope, weight)

    def _is_signed(self, parsed: Envelope, key: PublicKey) -> bool:
        return verify_envelope(self._verify, key, Domain.ACTION, self._chain_id, parsed)


def actions_ahead_max(member: Member) -> int:
    """Return how many of a member's actions may wait in a mempool, or be in one block."""
    return GUEST_ACTIONS_AHEAD_MAX if member.guest else ACTIONS_AHEAD_MAX


def gossip_frames(actions: Sequence[Action], roster: Membership) -> list[bytes]:
    """Return the frames that pass actions on to a peer.

    Guests' actions go in batches, which the peer does not charge to this node (PROTOCOL 8).
    """
    members = roster.members
    of_computers = (action.envelope for action in actions if not members[action.player].guest)
    of_guests = (action.envelope for action in actions if members[action.player].guest)
    return [*(frame(FrameType.ACTION, each) for each in of_computers), *guest_batches(of_guests)]


def sign_action(
    signer: Signer, chain_id: bytes, player: int, seq: int, operations: Sequence[AnyOperation]
) -> Action:
    """Sign the local player's operations as one action with sequence number `seq`."""
    body = encode_array((encode(seq), encode_array([*map(encode_cached, operations)])))
    envelope = sign_envelope(signer, Domain.ACTION, chain_id, body)
    return Action(player, seq, tuple(operations), envelope, total_weight(operations))
