"""Run BitCraps nodes in your own trio program.

`host_table`, `join_table` and `local_table` are async context managers. Each runs its nodes for the
duration of a block, and yields a `Player` for each node. These rules apply to all three:

- The node stops when the block ends. Its player keeps their seats and their vote, unless they have
  called `Player.leave`.
- A node plays one game. It never agrees to Play again or to Continue, so the other players must
  start their next table without it.
- An exception in the block passes through unchanged, and not inside an exception group.
- If the node fails, for example because its disk is full, the block is cancelled. The `async with`
  statement then raises the reason, which is an `OperatorError` unless the node has a bug.
- Several tasks may use a `Player` or a `Session` at once.
- Every call can be cancelled. An operation that was already submitted may still take effect.
- A call that needs the table raises `NoTableError` once the game is over or the node has stopped.
- A call raises `OperatorError` with the node's diagnosis if the table is stalled for 30 seconds, or
  if nothing becomes final for that long while the call's action is pending. The node keeps running,
  and the action may still take effect. A table that only waits for a player is not stalled.

At a table, a node sets the root logger's level to at most `INFO`. It copies the log of the whole
process to `node.log` in its data directory.
"""

from node.api.events import BetPlaced, DiceRolled, Payout
from node.api.player import Player
from node.api.session import RefusedError, Session
from node.api.tables import host_table, join_table, local_table
from node.errors import NoTableError, OperatorError
from node.runtime.events import EventsDropped
from node.runtime.statistics import RuntimeStatistics
from node.views.table import TableView

__all__ = [  # noqa: RUF022  (the reference has this order)
    "host_table", "join_table", "local_table", "Player", "Session",
    "BetPlaced", "DiceRolled", "Payout", "EventsDropped", "RuntimeStatistics", "TableView",
    "RefusedError", "NoTableError", "OperatorError",
]  # fmt: skip
