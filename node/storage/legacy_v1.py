"""What everybody had at a table of rules version 1, which this program no longer plays (PROTOCOL 15).

The blocks of such a table cannot be executed by today's rules. So the chips come from what its node
had written down: the newest snapshot, and what each later roll paid and took. Only rolls move chips
from one owner to another there, for its players own no pool together.
"""

import sqlite3
from collections import Counter
from contextlib import closing
from pathlib import Path
from typing import TypeVar

import msgspec

from consensus.encoding import DecodeError, decode
from node.errors import OperatorError
from node.storage.files import read_checksummed
from node.storage.table_file import TABLE_BYTES_MAX, TABLE_TAG, rules_version

VERSION = 1

T = TypeVar("T")


class LastChips(msgspec.Struct, frozen=True):
    """What each player owned, bets included, at the final block `height`.

    `rolls_unknown` is how many rolls were settled whose pays the node had no time to write down.
    """

    table: str
    rules_version: int
    height: int
    rolls_unknown: int
    chips: dict[str, int]


# The old records, as far as they are read here.


class _Named(msgspec.Struct, array_like=True):
    key: bytes
    name: str


class _Params(msgspec.Struct, array_like=True):
    version: int
    buy_in: int


class _Descriptor(msgspec.Struct, array_like=True):
    version: int
    name: str
    nonce: bytes
    members: list[tuple[bytes, bytes, bytes, str]]
    validators: list[int]
    seats: list[int]
    params: bytes


class _TableFile(msgspec.Struct, array_like=True):
    version: int
    descriptor: _Descriptor


class _Game(msgspec.Struct, array_like=True):
    treasury: bytes
    accounts: list[bytes]
    sessions: list[tuple[bytes, list[bytes]]]


class _Snapshot(msgspec.Struct, array_like=True):
    place: list[int | bytes]
    closed: list[object]
    game: _Game
    members: list[bytes]


class _Account(msgspec.Struct, array_like=True):
    chips: int


class _Seat(msgspec.Struct, array_like=True):
    player: int
    last_ms: int
    riding: int
    ready: int
    bets: list[tuple[int, int, int, int, int, int]]
    """Kind, number, stake, id, working, vig."""


class _BetResult(msgspec.Struct, array_like=True):
    player: int
    kind: int
    number: int
    lost: int
    profit: int
    vig: int
    rake: int


class _RollResult(msgspec.Struct, array_like=True):
    session: int
    serial: int
    number: int
    outcome: int
    dice: list[int]
    board_before: list[int]
    board: list[int]
    thrower: list[int]
    next_thrower: list[int]
    hand_ended: int
    bets: list[_BetResult]


class _Memory(msgspec.Struct):
    rolls: list[_RollResult]


def read_last_chips(folder: Path) -> LastChips | None:
    """Return what the players of a folder's table owned, None if it is not of version 1.

    Raises:
        OperatorError: A file is missing or damaged.
    """
    data = read_checksummed(folder / "table.bin", TABLE_TAG, TABLE_BYTES_MAX)
    try:
        if rules_version(data) != VERSION:
            return None
        descriptor = _as(data, _TableFile).descriptor
        uri = f"{(folder / 'store.db').absolute().as_uri()}?mode=ro"
        with closing(sqlite3.connect(uri, uri=True)) as store:
            return _count(descriptor, store, folder / "statistics.json")
    except (OSError, DecodeError, msgspec.MsgspecError, sqlite3.Error) as error:
        raise OperatorError(f"the chips of {folder} cannot be read: {error}") from None


def _count(descriptor: _Descriptor, store: sqlite3.Connection, memory: Path) -> LastChips:
    names = [member[3] for member in descriptor.members]
    owned = Counter(dict.fromkeys(range(len(names)), _as(descriptor.params, _Params).buy_in))
    newest = "SELECT height, state FROM snapshots ORDER BY height DESC LIMIT 1"
    base, state = store.execute(newest).fetchone() or (0, b"")
    if state:
        snapshot = _as(state, _Snapshot)
        names = [_as(leaf, _Named).name for leaf in snapshot.members[: len(snapshot.game.accounts)]]
        owned = Counter(
            {at: _as(leaf, _Account).chips for at, leaf in enumerate(snapshot.game.accounts)}
        )
        for seat in (
            _as(leaf, _Seat) for _, seats in snapshot.game.sessions for leaf in seats if leaf
        ):
            owned[seat.player] += sum(bet[2] + bet[5] for bet in seat.bets)
    settled = store.execute(
        "SELECT session, number FROM rolls WHERE height > ?", (base,)
    ).fetchall()
    written = (
        msgspec.json.decode(memory.read_bytes(), type=_Memory).rolls if memory.exists() else []
    )
    known = {(roll.serial, roll.number): roll for roll in written}
    for roll in filter(None, map(known.get, settled)):
        for bet in roll.bets:
            owned[bet.player] += bet.profit - bet.lost - bet.vig - bet.rake
    (height,) = store.execute("SELECT max(height) FROM finals").fetchone()
    return LastChips(
        descriptor.name,
        VERSION,
        height or 0,
        len(set(settled) - known.keys()),
        {name: owned[at] for at, name in enumerate(names)},
    )


def _as(data: bytes, kind: type[T]) -> T:
    return msgspec.convert(decode(data), kind)
