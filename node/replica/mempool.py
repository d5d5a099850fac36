"""The mempool: signed actions that are waiting to be finalized (PROTOCOL 11.8).

Each action is decoded and its signature verified once, whether it arrives by gossip or inside a
block. All limits are per player, so one player's flood cannot displace another player's actions.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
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
from consensus.protocol.messages import ACTION_BYTES_MAX
from node.game.operations import Operation, total_weight
from node.game.players import Account
from node.replica.membership import MemberOperation, Membership

OPERATIONS_PER_ACTION_MAX = 2_800
"""Maximum operations under one signature. At up to 23 bytes each, they fit the action size
limit.
"""
FORWARDED_BYTES_MAX, FORWARDED_OPERATIONS_MAX = 4_096, 200
"""The limits of a guest's action, which exceed what one tap on the screen can cause.

They bound the mempool although one validator can invent a thousand phones.
"""
ACTIONS_AHEAD_MAX = 16
"""How far an action's sequence number may be ahead of its player's last finalized action.

That is more actions than a player sends between two blocks. It is also the most actions that one
player may have in a block.
"""
OPERATIONS_PER_BLOCK_MAX = 8_192
"""Maximum number of operations in a block. It keeps the block's execution near 40 ms on a laptop
core, well below the view timeouts.
"""
COMPUTERS_DIVISOR, GUESTS_DIVISOR = 8, 2
"""An eighth of a block is reserved for the computers, and half for the guests (PROTOCOL 11.9).

The parts are separate, because one validator can invent phones. The rest fits the largest action.
"""
RESEND_BYTES_MAX = 256 << 10
"""Maximum total size of the actions in one rebroadcast, or in one review of the inclusion list."""
RESEND_CAPACITY = RESEND_BYTES_MAX * OPERATIONS_PER_BLOCK_MAX
"""The same limit in the unit of `Action.cost`."""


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

    def cost(self, bytes_max: int = RESEND_BYTES_MAX) -> int:
        """Return the larger of the action's fractions of a block's bytes and operations.

        A whole block costs `bytes_max * OPERATIONS_PER_BLOCK_MAX`.
        """
        return max((len(self.envelope) + 3) * OPERATIONS_PER_BLOCK_MAX, self.weight * bytes_max)

    def is_same(self, envelope: bytes) -> bool:
        """Return True if `envelope` has this action's payload, whatever its signature.

        One payload can have several valid signatures (PROTOCOL 3).
        """
        if envelope == self.envelope:
            return True
        return parse_envelope(envelope).payload == parse_envelope(self.envelope).payload


class Mempool:
    """Verified pending actions, indexed by player and sequence number."""

    def __init__(self, chain_id: bytes, verify: Verify) -> None:
        """Create an empty mempool. Call `prune` with the final state before adding actions."""
        self._chain_id = chain_id
        self._verify = verify
        # only players with pending actions; the one who has waited longest comes first
        self._pending: dict[int, dict[int, Action]] = {}
        self._by_envelope: dict[bytes, Action] = {}
        self._final_seqs: tuple[int, ...] = ()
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

    def add_from_peer(self, parsed: Envelope, envelope: bytes, roster: Membership) -> str | None:
        """Add an action received by gossip. Return an error message if the sender is at fault.

        Old, duplicate and far-ahead actions are dropped silently, because honest peers send them
        too. So are actions by members whose admission this node has not finalized yet.
        """
        if envelope in self._by_envelope or roster.slot_of(parsed.kid) is None:
            return None
        try:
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

    def has(self, player: int, seq: int) -> bool:
        """Return True if the mempool has the player's action with this sequence number."""
        return seq in self._pending.get(player, ())

    def prune(self, final_seqs: Sequence[int]) -> None:
        """Remove finalized actions, given each player's last final sequence number."""
        self._final_seqs = tuple(final_seqs)
        for player, pending in [*self._pending.items()]:
            if finalized := [seq for seq in pending if seq <= final_seqs[player]]:
                for seq in finalized:
                    del self._by_envelope[pending.pop(seq).envelope]
                del self._pending[player]
                if pending:
                    self._pending[player] = pending  # The player's wait starts again.

    def _is_new(self, action: Action) -> bool:
        """Return True if the action's sequence number is unused and in the accepted window.

        An action also replaces a larger one with its number. A cheater could otherwise make one
        validator insist on an action for which the leaders have no room (PROTOCOL 12.5).
        """
        if action.player >= len(self._final_seqs):
            return False  # this node has not finalized the player's admission yet
        final = self._final_seqs[action.player]
        if self.has(action.player, action.seq):
            return action.cost() < self._pending[action.player][action.seq].cost()
        return final < action.seq <= final + ACTIONS_AHEAD_MAX

    def _decode(self, parsed: Envelope, envelope: bytes, roster: Membership) -> Action | str:
        player = roster.slot_of(parsed.kid)
        if player is None:
            return "action is not from a player at this table"
        bytes_max, weight_max = ACTION_BYTES_MAX, OPERATIONS_PER_ACTION_MAX
        if roster.members[player].guest:
            bytes_max, weight_max = FORWARDED_BYTES_MAX, FORWARDED_OPERATIONS_MAX
        if len(envelope) > bytes_max:
            return f"action has {len(envelope)} bytes; the limit is {bytes_max}"
        body = decode_as(parsed.payload, ActionBody)
        weight = total_weight(body.operations)
        if weight > weight_max:
            return f"action has {weight} operations; the limit is {weight_max}"
        return Action(player, body.seq, body.operations, envelope, weight)

    def _is_signed(self, parsed: Envelope, key: PublicKey) -> bool:
        return verify_envelope(self._verify, key, Domain.ACTION, self._chain_id, parsed)

    def earliest_inclusion_ms(
        self, accounts: Sequence[Account], held_ms: Mapping[int, int]
    ) -> int | None:
        """Return the earliest block time at which some player's next action may enter a block.

        An action must wait for its player's rate limit, and also until the time in `held_ms` if
        that lists the player. Return None if no player's next action is in the mempool.
        """
        free_ms = [
            max(accounts[player].free_ms, held_ms.get(player, 0))
            for player, pending in self._pending.items()
            if player < len(accounts) and accounts[player].seq + 1 in pending
        ]
        return min(free_ms) if free_ms else None

    def next_actions(
        self,
        seqs: Sequence[int],
        height: int,
        bytes_max: int,
        roster: Membership,
        *,
        is_eligible: Callable[[int], bool],
    ) -> list[Action]:
        """Select the actions for a new block, sharing its space fairly among the players.

        Each eligible player first gets their `reserved_share`, and then an equal share of the
        block. Leftover space is then handed out. The first action selected, that of the player who
        has waited longest, is included even if it exceeds that player's share. Other players cannot
        change who has waited longest, so they cannot keep any action out indefinitely.

        Args:
            seqs: Each player's last executed sequence number.
            height: The height of the new block, which determines the order of the players.
            bytes_max: The space available for actions.
            roster: The members in the parent's state.
            is_eligible: Returns False for a player that is currently rate limited.

        Returns:
            The actions in block order: by rotated player slot, then by sequence number.
        """
        selected: dict[int, list[Action]] = {
            player: []
            for player, pending in self._pending.items()
            if player < len(seqs) and seqs[player] + 1 in pending and is_eligible(player)
        }
        capacity = remaining = bytes_max * OPERATIONS_PER_BLOCK_MAX
        spent = dict.fromkeys(selected, 0)
        for share in (None, capacity // max(len(selected), 1), capacity):
            for player, actions in selected.items():
                quota = share or reserved_share(roster, player, capacity)
                pending, seq = self._pending[player], seqs[player] + len(actions)
                while len(actions) < ACTIONS_AHEAD_MAX and (action := pending.get(seq + 1)):
                    cost = action.cost(bytes_max)
                    if remaining < capacity and (cost > remaining or spent[player] + cost > quota):
                        break
                    actions.append(action)
                    spent[player] += cost
                    remaining -= cost
                    seq += 1
        included = [player for player, actions in selected.items() if actions]
        return [action for player in rotation(included, height) for action in selected[player]]


def reserved_share(roster: Membership, player: int, capacity: int) -> int:
    """Return the part of a block's `capacity` that a player gets, whatever the others send."""
    computers = len(roster.computer_slots)
    if roster.members[player].guest:
        return capacity // (GUESTS_DIVISOR * (len(roster.members) - computers))
    return capacity // (COMPUTERS_DIVISOR * computers)


def rotation(players: Iterable[int], height: int) -> Sequence[int]:
    """Return `players`, which are distinct member slots, in the order of their turns in a block.

    The slots are sorted and then rotated by `height`, so the players take turns at being first.
    """
    ordered = sorted(players)
    start = height % max(len(ordered), 1)
    return (*ordered[start:], *ordered[:start])


def sign_action(
    signer: Signer, chain_id: bytes, player: int, seq: int, operations: Sequence[AnyOperation]
) -> Action:
    """Sign the local player's operations as one action with sequence number `seq`."""
    body = encode_array((encode(seq), encode_array([*map(encode_cached, operations)])))
    envelope = sign_envelope(signer, Domain.ACTION, chain_id, body)
    return Action(player, seq, tuple(operations), envelope, total_weight(operations))
