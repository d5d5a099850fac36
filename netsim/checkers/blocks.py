"""The blocks of a game, across all of its tables. A move counts as one block (PROTOCOL 15.6)."""

from collections.abc import Sequence
from typing import NamedTuple

from consensus.protocol.messages import Body, Header
from node.game.params import GameParams
from node.game.receipts import BlockResult


class MoveHeader(NamedTuple):
    """Stands for the header of a move to the table `chain_id`. `founders` are member slots."""

    chain_id: bytes
    params: GameParams
    founders: Sequence[int]


class GameBlock(NamedTuple):
    """A block, with the result that a node reports for it, and the slots of its validators.

    The body of a move has only the settlements of rolls, and its validators are the new table's.
    """

    header: Header | MoveHeader
    body: Body
    result: BlockResult
    validators: Sequence[int]
