"""Read the final chip balances from a data directory with rules version 1 (PROTOCOL 15).

The current rules cannot execute the blocks of such a table. The balances are therefore computed
from the newest snapshot and the saved results of later rolls. That is sufficient because version 1
has no pooled bank, so only rolls transfer chips.
"""

import sqlite3
from collections import Counter
from contextlib import closing
from pathlib import Path
from typing import TypeVar

import msgspec

from consensus.encoding import DecodeError, decode
from node.errors import FORGED_DATA_ERRORS, OperatorError
from node.storage.files import read_checksummed, require_regular
from node.storage.journal import RECOVERY_FILES
from node.storage.table_file import TABLE_BYTES_MAX, TABLE_TAG, rules_version

VERSION = 1

T = TypeVar("T")


class LastChips(msgspec.Struct, frozen=True):
    """Each player's chips, including open bets, at the final block `height` of an old table.

    `rolls_unknown` counts the settled rolls whose payouts the node did not save before it stopped.
    """

    table: str
    rules_version: int
    height: int
    rolls_unknown: int
    chips: dict[str, int]


# Version 1 records, reduced to the leading fields that this module reads.


class _Member(msgspec.Struct, array_like=True):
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
    position: list[int | bytes]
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
    """Each bet's kind, number, stake, id, working setting and vig."""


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
    shooter: list[int]
    next_shooter: list[int]
    hand_ended: int
    bets: list[_BetResult]


class _SavedStatistics(msgspec.Struct):
    rolls: list[_RollResult]


def read_last_chips(data_dir: Path) -> LastChips | None:
    """Return the players' balances at a version 1 table, or None for any other version.

    Raises:
        OperatorError: A file is missing or corrupted.
    """
    data = read_checksummed(data_dir / "table.bin", TABLE_TAG, TABLE_BYTES_MAX)
    try:
        if rules_version(data) != VERSION:
            return None
        descriptor = _decode_prefix(data, _TableFile).descriptor
        for name in (*RECOVERY_FILES, "statistics.json"):
            require_regular(data_dir / name)
        uri = f"{(data_dir / 'store.db').absolute().as_uri()}?mode=ro"
        with closing(sqlite3.connect(uri, uri=True)) as store:
            # A view in a table's place could run forever.
            if store.execute("SELECT 1 FROM sqlite_schema WHERE type = 'view'").fetchone():
                raise DecodeError("the store has an unexpected schema")
            return _compute_balances(descriptor, store, data_dir / "statistics.json")
    except (OSError, sqlite3.Error, *FORGED_DATA_ERRORS) as error:
        raise OperatorError(f"cannot read the chip balances in {data_dir}: {error}") from None


def _compute_balances(
    descriptor: _Descriptor, store: sqlite3.Connection, statistics_path: Path
) -> LastChips:
    names = [member[3] for member in descriptor.members]
    balances = Counter(
        dict.fromkeys(range(len(names)), _decode_prefix(descriptor.params, _Params).buy_in)
    )
    query = "SELECT height, state FROM snapshots ORDER BY height DESC LIMIT 1"
    base, state = store.execute(query).fetchone() or (0, b"")
    if state:
        snapshot = _decode_prefix(state, _Snapshot)
        names = [
            _decode_prefix(leaf, _Member).name
            for leaf in snapshot.members[: len(snapshot.game.accounts)]
        ]
        balances = Counter(
            {
                slot: _decode_prefix(leaf, _Account).chips
                for slot, leaf in enumerate(snapshot.game.accounts)
            }
        )
        for seat in (
            _decode_prefix(leaf, _Seat)
            for _, seats in snapshot.game.sessions
            for leaf in seats
            if leaf
        ):
            balances[seat.player] += sum(bet[2] + bet[5] for bet in seat.bets)
    settled = store.execute(
        "SELECT session, number FROM rolls WHERE height > ?", (base,)
    ).fetchall()
    saved_rolls = (
        msgspec.json.decode(statistics_path.read_bytes(), type=_SavedStatistics).rolls
        if statistics_path.exists()
        else []
    )
    rolls_by_id = {(roll.serial, roll.number): roll for roll in saved_rolls}
    for roll in filter(None, map(rolls_by_id.get, settled)):
        for bet in roll.bets:
            balances[bet.player] += bet.profit - bet.lost - bet.vig - bet.rake
    (height,) = store.execute("SELECT max(height) FROM finals").fetchone()
    return LastChips(
        descriptor.name,
        VERSION,
        height or 0,
        len(set(settled) - rolls_by_id.keys()),
        {name: balances[slot] for slot, name in enumerate(names)},
    )


def _decode_prefix(data: bytes, record_type: type[T]) -> T:
    return msgspec.convert(decode(data), record_type)
