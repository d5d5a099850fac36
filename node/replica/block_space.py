"""Which pending actions a block takes: the rate limit and the parts of a block (PROTOCOL 11.9).

Guests and computers have separate parts, so that neither can displace the other. The same rules
decide what a leader proposes, what a validator insists on, and what a node sends again.
"""

from collections import Counter
from collections.abc import Container, Iterable, Iterator, Sequence
from itertools import chain

from msgspec.structs import replace

from node.game.players import BURST_ALLOWANCE_MS, Account, action_cost_ms
from node.replica.guest_budget import (
    GUEST_ACTION_BYTES_MAX,
    GUEST_BURST_BYTES,
    GUEST_BURST_MS_MAX,
    GUESTS_PART_BYTES,
    guest_charge_ms,
)
from node.replica.membership import Admit, Membership
from node.replica.mempool import OPERATION_BYTES, Action, Mempool, actions_ahead_max
from node.replica.state import ChainState

COMPUTERS_PART_BYTES = 8_192 * OPERATION_BYTES
"""The part of a block that holds the computers' actions.

Half of it is reserved for them in equal shares. The other half fits the largest action.
"""


class RateLimit:
    """The price of the actions in a block that follows a given state."""

    def __init__(self, parent: ChainState) -> None:
        """Divide the guests' budget among the guests of `parent`."""
        self._members, self._params = parent.membership.members, parent.game.params
        self._guests = parent.membership.guest_count
        burst_ms = min(guest_charge_ms(GUEST_BURST_BYTES, self._guests), GUEST_BURST_MS_MAX)
        self._withheld_ms = BURST_ALLOWANCE_MS - burst_ms  # from a guest's allowance

    def charge(
        self, account: Account, action: Action, time_ms: int, seating: Sequence[Admit] = ()
    ) -> None:
        """Charge `account` for an action in the block at `time_ms`.

        `seating` has the action's operations that have added a guest. The table's slots bound
        those, so they are free, and a hall that arrives does not delay its host's own actions.
        """
        if self._members[action.player].guest:
            account.charge(guest_charge_ms(action.size, self._guests), time_ms + self._withheld_ms)
            return
        size = len(action.envelope) - sum(len(admit.join) for admit in seating)
        account.charge(action_cost_ms(size, action.weight - len(seating), self._params), time_ms)


def required_actions(mempool: Mempool, parent: ChainState, time_ms: int) -> list[Action]:
    """Return the actions that every block on `parent` at `time_ms` has room for, unless it is full.

    Those are all that the rate limit allows, up to its reserved share for a computer.
    """
    guests, computers = _allowed_actions(mempool, parent, time_ms, omitted=())
    share = _reserved_share(parent.membership)
    reserved = (_leading_actions(actions, share) for actions in computers)
    return [*chain(*guests, *reserved)]


def select_actions(
    mempool: Mempool, parent: ChainState, time_ms: int, omitted: Container[int] = ()
) -> list[Action]:
    """Return the actions for a block on `parent` at `time_ms`, without the players in `omitted`.

    Each computer gets its reserved share. All other room goes to the players who have waited
    longest, which nobody else can change, so no action is kept out indefinitely.

    Returns:
        The actions in block order: by `rotation` of the players, then by sequence number.
    """
    guests, computers = _allowed_actions(mempool, parent, time_ms, omitted)
    share = _reserved_share(parent.membership)
    reserved = [_leading_actions(actions, share) for actions in computers]
    further = (actions[len(first) :] for actions, first in zip(computers, reserved, strict=True))
    selected = [*chain(*reserved)]
    selected += _fill(further, COMPUTERS_PART_BYTES - _total_size(selected))
    selected += _fill(guests, GUESTS_PART_BYTES)
    players = rotation({action.player: None for action in selected}, parent.height + 1)
    turns = {player: turn for turn, player in enumerate(players)}
    return sorted(selected, key=lambda action: (turns[action.player], action.seq))


def _allowed_actions(
    mempool: Mempool, parent: ChainState, time_ms: int, omitted: Container[int]
) -> tuple[list[list[Action]], list[list[Action]]]:
    """Return each guest's and each computer's next actions, as far as the rate limit allows them.

    In both lists, the player who has waited longest comes first.
    """
    accounts, members = parent.game.accounts, parent.membership.members
    rate_limit = RateLimit(parent)
    guests: list[list[Action]] = []
    computers: list[list[Action]] = []
    for player in mempool.players():
        account, member = accounts[player], members[player]
        if account.free_ms > time_ms or player in omitted or member.is_removed_guest:
            continue
        allowed, charged = [], replace(account)
        for action in mempool.actions_after(player, account.seq)[: actions_ahead_max(member)]:
            if charged.free_ms > time_ms:
                break
            allowed.append(action)
            rate_limit.charge(charged, action, time_ms)
        (guests if member.guest else computers).append(allowed)
    return guests, computers


def _reserved_share(roster: Membership) -> int:
    return COMPUTERS_PART_BYTES // (2 * len(roster.computer_slots))


def _total_size(actions: Iterable[Action]) -> int:
    return sum(action.size for action in actions)


def _leading_actions(actions: Sequence[Action], room: int) -> Sequence[Action]:
    """Return as many of one player's first actions as fit into `room` bytes."""
    for count, action in enumerate(actions):
        room -= action.size
        if room < 0:
            return actions[:count]
    return actions


def _fill(players: Iterable[Sequence[Action]], room: int) -> Iterator[Action]:
    """Yield the actions of one player after the other, as far as they fit into `room` bytes."""
    for actions in players:
        fitting = _leading_actions(actions, room)
        room -= _total_size(fitting)
        yield from fitting


class BlockSpace:
    """Counts the actions of one block against the limits on a block."""

    def __init__(self, roster: Membership) -> None:
        """Start with an empty block. `roster` has the members in its parent's state."""
        self._members = roster.members
        self._counts = Counter[int]()
        self._guest_bytes = self._computer_bytes = 0

    def add(self, action: Action) -> str | None:
        """Count an action. Return an error message if it makes the block invalid."""
        member = self._members[action.player]
        if member.is_removed_guest:
            return f"block has an action of removed guest {action.player}"
        self._counts[action.player] += 1
        if self._counts[action.player] > actions_ahead_max(member):  # Each has a signature.
            return f"block has more than {actions_ahead_max(member)} actions of one player"
        if member.guest:
            self._guest_bytes += action.size
        else:
            self._computer_bytes += action.size
        if self._guest_bytes > GUESTS_PART_BYTES:
            return f"block has more than {GUESTS_PART_BYTES} bytes of guests' actions"
        if self._computer_bytes > COMPUTERS_PART_BYTES:
            return f"block has more than {COMPUTERS_PART_BYTES} bytes of computers' actions"
        return None


def is_full(actions: Iterable[Action], roster: Membership) -> bool:
    """Return True if a block with these actions may have had no room for a guest's next action."""
    size = _total_size(action for action in actions if roster.members[action.player].guest)
    return size + GUEST_ACTION_BYTES_MAX > GUESTS_PART_BYTES


def rotation(players: Iterable[int], height: int) -> Sequence[int]:
    """Return `players`, which are distinct member slots, in the order of their turns in a block.

    The slots are sorted and then rotated by `height`, so the players take turns at being first.
    """
    ordered = sorted(players)
    start = height % max(len(ordered), 1)
    return (*ordered[start:], *ordered[:start])
