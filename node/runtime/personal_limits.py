"""Loss and time limits that a player sets for themselves, enforced by their own node.

The limits are not replicated, so other nodes can neither see nor check them. They apply to a day of
play, which starts with the first bet and lasts 24 hours. The loss limit caps the chips lost or at
stake in that day, at all tables together. The time limit caps how long after the first bet more
bets are accepted. Tightening a limit takes effect at once, and loosening it takes effect after 24
hours. A player who edits the node's files can bypass the limits.
"""

import logging
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, TypeVar

import msgspec

from node.errors import OperatorError
from node.game.operations import bets_of
from node.game.params import CHIPS_MAX
from node.game.receipts import Receipt, ReceiptCode
from node.replica.effects import Submission, SubmissionResult
from node.replica.mempool import AnyOperation
from node.replica.replica import Replica
from node.storage.files import read_if_present, write_file

log = logging.getLogger(__name__)

LIMITS_FILE = "limits.json"
DAY_FILE = "day.json"
DAY_MS = 24 * 3_600_000
COOLING_OFF_MS = 24 * 3_600_000
"""Delay before a looser limit takes effect; long enough to outlast a losing streak."""
MINUTES_MAX = 24 * 60
FILE_BYTES_MAX = 1 << 20
UNLIMITED = 0
"""The value for "no limit". The tightest possible limit is therefore 1."""
_MINUTE_MS = 60_000

T = TypeVar("T")


class Limit(msgspec.Struct, frozen=True):
    """One personal limit, with an optional scheduled change to a looser value.

    `later` replaces `value` at the wall-clock time `from_ms`; 0 means that no change is scheduled.
    """

    value: Annotated[int, msgspec.Meta(ge=0, le=CHIPS_MAX)] = UNLIMITED
    later: Annotated[int, msgspec.Meta(ge=0, le=CHIPS_MAX)] = UNLIMITED
    from_ms: Annotated[int, msgspec.Meta(ge=0)] = 0

    def at(self, wall_ms: int) -> int:
        """Return the value of the limit that is in effect at the wall-clock time `wall_ms`."""
        return self.later if self.from_ms and wall_ms >= self.from_ms else self.value

    def with_value(self, value: int, wall_ms: int) -> "Limit":
        """Return a copy of this limit that changes to `value`.

        A tighter limit applies at once. A looser one applies `COOLING_OFF_MS` after `wall_ms`.
        """
        current = self.at(wall_ms)
        if current in {value, UNLIMITED} or UNLIMITED < value < current:
            return Limit(value)
        return Limit(current, value, wall_ms + COOLING_OFF_MS)


class LimitSettings(msgspec.Struct, frozen=True, kw_only=True):
    """The limits that the local player has set for each day of play.

    `loss` limits the chips lost. `minutes` limits how long after the day's first bet they may bet.
    """

    loss: Limit = Limit()
    minutes: Limit = Limit()


class Day(msgspec.Struct, frozen=True, kw_only=True):
    """The start of one day of play, from which the player's losses on that day are measured.

    Attributes:
        began_ms: The wall-clock time of its first bet.
        opening_nets: For each table of this day, by its id in hexadecimal: the chips that the
            player had won there, or lost if negative, before the day's first bet there.
    """

    began_ms: int = 0
    opening_nets: dict[Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{64}$")], int] = {}


@dataclass(frozen=True, slots=True)
class TableBalance:
    """The chips that the local player has won at a table (lost if negative), and has at stake."""

    chain_id: bytes
    net: int
    at_stake: int


def read_limits(data_dir: Path) -> LimitSettings:
    """Read the limits in a data directory; no file means no limits. Raises `OperatorError`."""
    return _read(data_dir / LIMITS_FILE, LimitSettings)


def write_limits(data_dir: Path, limits: LimitSettings) -> None:
    """Write the limits file of a data directory atomically. Raises `OperatorError`."""
    write_file(data_dir / LIMITS_FILE, msgspec.json.encode(limits), replace=True)


class PersonalLimits:
    """Refuses the local player's bets that exceed their limits, which may change at runtime."""

    def __init__(self, data_dir: Path, closing_net: Callable[[bytes], int | None]) -> None:
        """Load the limits and the current day of play. Raises `OperatorError` on a bad file.

        `closing_net` takes the chain id of an earlier table. It returns the player's net result
        there, less the chips still at stake, or None if that is not known.
        """
        self._closing_net = closing_net
        self._data_dir = data_dir
        self._loaded_mtime_ns = -1
        self._limits = LimitSettings()
        self._day = _read(data_dir / DAY_FILE, Day)
        self.refresh()

    def refresh(self) -> None:
        """Reload the limits file if it has been modified.

        Raises:
            OperatorError: The file cannot be read. The previous limits stay in effect, and the
                error is raised only once per modification.
        """
        try:
            mtime_ns = (self._data_dir / LIMITS_FILE).stat().st_mtime_ns
        except FileNotFoundError:
            mtime_ns = 0
        if mtime_ns != self._loaded_mtime_ns:
            self._loaded_mtime_ns = mtime_ns
            self._limits = read_limits(self._data_dir)

    def filter_submissions(
        self,
        batch: list[Submission],
        replica: Replica,
        wall_ms: int,
        on_refused: Callable[[Sequence[SubmissionResult]], None],
    ) -> list[Submission]:
        """Return the submissions that are within the limits, and pass refusals to `on_refused`.

        Bets that are pending or earlier in the batch count as being at stake.
        """
        try:
            self.refresh()
        except OperatorError as error:
            log.warning("cannot reload personal limits, keeping the old ones reason=%s", error)
        player = replica.player
        if player is None or not self.are_set(wall_ms):
            return batch
        game, pending = replica.final.game, replica.pending

        def cost(operation: AnyOperation) -> int:
            return sum(game.cost(player, bet) for bet in bets_of(operation))

        at_stake = game.chips_at_stake(player) + sum(map(cost, pending))
        account, accepted = game.accounts[player], []
        for submission in batch:
            chips = cost(submission.operation)
            balance = TableBalance(replica.setup.chain_id, account.won - account.lost, at_stake)
            refusal = self.check_bet(chips, balance, wall_ms) if chips else None
            if refusal is not None:
                on_refused([SubmissionResult(submission.ticket, 0, refusal)])
                continue
            at_stake += chips
            accepted.append(submission)
        return accepted

    def are_set(self, wall_ms: int) -> bool:
        """Return True if a loss limit or time limit is in effect at `wall_ms`."""
        limits = self._limits
        return bool(limits.loss.at(wall_ms) or limits.minutes.at(wall_ms))

    def check_bet(self, chips: int, balance: TableBalance, wall_ms: int) -> Receipt | None:
        """Return a refusal if betting `chips` more (including vig) breaks a limit, else None.

        An accepted bet starts a new day of play if none is running. The start is written to disk
        before this method returns.

        Raises:
            OperatorError: The start of the day cannot be written.
        """
        day = self._day
        if not day.began_ms <= wall_ms < day.began_ms + DAY_MS:
            day = Day(began_ms=wall_ms)
        if balance.chain_id.hex() not in day.opening_nets:
            opening_nets = {**day.opening_nets, balance.chain_id.hex(): balance.net}
            day = Day(began_ms=day.began_ms, opening_nets=opening_nets)
        minutes_left = -(-(day.began_ms + DAY_MS - wall_ms) // _MINUTE_MS)
        minutes = self._limits.minutes.at(wall_ms)
        if minutes and wall_ms - day.began_ms >= minutes * _MINUTE_MS:
            return Receipt(ReceiptCode.TIME_LIMIT, (minutes, minutes_left))
        loss = self._limits.loss.at(wall_ms)
        exposure = self._lost_in(day, balance) + balance.at_stake
        if loss and exposure + chips > loss:
            return Receipt(ReceiptCode.LOSS_LIMIT, (loss, max(exposure, 0), chips, minutes_left))
        if day is not self._day:
            write_file(self._data_dir / DAY_FILE, msgspec.json.encode(day), replace=True)
            self._day = day
        return None

    def needs_result(self, chain_id: bytes, wall_ms: int) -> bool:
        """Return True if the player's result at table `chain_id` counts toward a loss limit now.

        It does if a loss limit is in effect, and they have bet there in the current day of play.
        """
        is_today = self._day.began_ms <= wall_ms < self._day.began_ms + DAY_MS
        has_limit = bool(self._limits.loss.at(wall_ms))
        return is_today and has_limit and chain_id.hex() in self._day.opening_nets

    def _lost_in(self, day: Day, current: TableBalance) -> int:
        """Return the chips lost at all tables of a day; negative if the player is ahead."""
        lost = 0
        for table_id, opening_net in day.opening_nets.items():
            chain_id = bytes.fromhex(table_id)
            net = current.net if chain_id == current.chain_id else self._closing_net(chain_id)
            lost += 0 if net is None else opening_net - net
        return lost


def limits_text(limits: LimitSettings, wall_ms: int) -> str:
    """Format the loss and time limits, with any scheduled changes, as two lines of text."""
    return "\n".join(
        f"{name:<8}{_limit_text(limit, unit, wall_ms)}"
        for name, limit, unit in (
            ("loss", limits.loss, "chips"),
            ("time", limits.minutes, "minutes"),
        )
    )


def _limit_text(limit: Limit, unit: str, wall_ms: int) -> str:
    current = limit.at(wall_ms)
    text = f"{current:,} {unit} in 24 hours from the first bet" if current else "no limit"
    if limit.from_ms > wall_ms:
        hours = -(-(limit.from_ms - wall_ms) // 3_600_000)
        later = f"{limit.later:,} {unit}" if limit.later else "no limit"
        text += f"; {later} in {hours} h"
    return text


def _read(path: Path, record_type: type[T]) -> T:
    """Decode a JSON file, or return the default record if there is none."""
    data = read_if_present(path, FILE_BYTES_MAX)
    try:
        return record_type() if data is None else msgspec.json.decode(data, type=record_type)
    except msgspec.DecodeError as error:
        raise OperatorError(f"{path} is damaged: {error}") from None
