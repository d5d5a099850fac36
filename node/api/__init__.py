"""Run BitCraps nodes in your own trio program.

`host_table`, `join_table` and `local_table` are async context managers. Each runs its nodes for the
duration of a block, and yields a `Player` for each node. These rules apply to all three:

- The node stops when the block ends. Its player keeps their seats and their vote, unless they have
  called `Player.leave`.
- A node agrees to Play again or to Continue only through `Player.play_on`, or if it was started
  with `plays_on`. Otherwise the other players must start their next table without it.
- An exception in the block passes through unchanged, and not inside an exception group.
- If the node fails, for example because its disk is full, the block is cancelled. The `async with`
  statement then raises the reason, which is an `OperatorError` unless the node has a bug.
- Several tasks may use a `Player` or a `Session` at once.
- Every call can be cancelled. An operation that was already submitted may still take effect.
- A call that needs the table raises `NoTableError` once the game is over or the node has stopped.
- A call raises `OperatorError` with the node's diagnosis if the table is stalled for 30 seconds, or
  if nothing becomes final for that long while the call's action is pending. The node keeps running,
  and the action may still take effect. A table that only waits for a player is not stalled.

A node changes only the loggers `node` and `transport`, and writes only its own lines to `node.log`.
Your handlers get its lines at the levels that you have set. A process that you fork inherits
neither the node's lock nor its port, and cannot use the node. All errors support `pickle`.
"""

from node.api.events import (
    BetPlaced,
    BetTakenDown,
    DiceRolled,
    Event,
    EventsDropped,
    GameEnded,
    Payout,
    PlayerJoined,
    PlayerLeft,
    PlayerRemoved,
    PlayerSat,
    TableEvent,
)
from node.api.player import Player
from node.api.session import RefusedError, Session
from node.api.tables import host_table, join_table, local_table
from node.errors import ErrorCode, NoTableError, OperatorError
from node.runtime.statistics import RuntimeStatistics
from node.texts import Text
from node.views.lobby import AddressView, JoinRequestView, PhoneStart
from node.views.next_game import NextGameView, OfferView
from node.views.table import (
    BetView,
    MatchView,
    MotionView,
    PayoutView,
    PlayerView,
    RollView,
    SessionView,
    TableView,
    TopWin,
)
from node.views.unapproved import UnapprovedComputer

__all__ = [  # noqa: RUF022  (the reference has this order)
    "host_table", "join_table", "local_table", "Player", "Session",
    "TableEvent", "Event", "BetPlaced", "BetTakenDown", "DiceRolled", "Payout", "PlayerJoined",
    "PlayerSat", "PlayerLeft", "PlayerRemoved", "GameEnded", "EventsDropped",
    "RuntimeStatistics", "TableView",
    "RefusedError", "NoTableError", "OperatorError", "ErrorCode",
    "PlayerView", "BetView", "SessionView", "RollView", "PayoutView", "TopWin", "MatchView",
    "MotionView", "JoinRequestView", "UnapprovedComputer", "NextGameView", "OfferView",
    "PhoneStart", "AddressView", "Text",
]  # fmt: skip
