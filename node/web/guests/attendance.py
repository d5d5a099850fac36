"""Records which seated phones are connected, and what the absent ones miss.

The sockets are sampled, so that no number of phones, connections or taps can cause more than one
note and one log line for each `Contact` in a sample.
"""

import logging
from collections import defaultdict
from collections.abc import Mapping
from contextlib import suppress
from heapq import nlargest

import trio

from consensus.crypto.signing import key_id
from node.clock import wall_clock_ms
from node.errors import NodeEndedError
from node.game.receipts import ReceiptCode
from node.lifecycle.open_table import OpenTable
from node.recording.notes import (
    PINGS_MAX,
    SAMPLE_SECONDS,
    Contact,
    PhonesChanged,
    PhonesRefused,
    Rolled,
    TapsLate,
    pack_slots,
)
from node.replica.effects import BlockExecuted
from node.runtime.sampling import Tally
from node.texts import some_names
from node.web.api.live import LiveSessions
from node.web.http.budget import Part
from node.web.http.channel import Channel, Liveness
from node.web.http.websocket import PING_SECONDS
from transport.wakeup import wait_for_tick

log = logging.getLogger(__name__)

SILENT_SECONDS = 3
"""A phone counts as silent if a ping has had no answer for this long."""
_LATE_CODES = frozenset({ReceiptCode.TOO_LATE, ReceiptCode.NO_MORE_BETS})


def answering_phones(live: LiveSessions) -> set[bytes]:
    """Return the identity keys of the phones that have a socket which is not silent."""
    now = trio.current_time()
    return {session.phone for session in live.admitted if _answers(session.channel, now)} - {b""}


def _answers(channel: Channel, now: float) -> bool:
    return channel.liveness.unanswered_seconds(now) < SILENT_SECONDS


def due_for_ping[Phone](quiet_seconds: Mapping[Phone, float]) -> list[Phone]:
    """Return the phones to ping in one sample: all of a party, or some of a hall in turn.

    A pong takes a turn of the budget, as a tap does (`bench.crowd`). A phone is therefore skipped
    if it has sent anything within one round of pings, or within `PING_SECONDS` if that is less.
    """
    least = min((len(quiet_seconds) - 1) // PINGS_MAX * SAMPLE_SECONDS, PING_SECONDS)
    due = [phone for phone, seconds in quiet_seconds.items() if seconds >= least]
    return nlargest(PINGS_MAX, due, key=quiet_seconds.__getitem__)


class Attendance:
    """Watches the phones of one guest server at one table."""

    def __init__(self, table: OpenTable, live: LiveSessions, refusals: Tally) -> None:
        """`refusals` counts the phones that got no seat, by the code of their message."""
        self._runtime, self._record = table.runtime, table.record_note
        self._live, self._refusals = live, refusals
        self._connected: dict[str, Liveness] = {}  # By the seat's key, in hexadecimal.
        self._late: set[int] = set()
        table.on_close.callback(self._record_refused, is_last=True)

    async def run(self) -> None:
        """Take a sample every `SAMPLE_SECONDS`, until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._follow_blocks)
            has_slept = False
            while True:
                before_ms = wall_clock_ms()
                self._sample(repeats=has_slept)
                self._record_refused()
                await wait_for_tick(SAMPLE_SECONDS)
                if has_slept := wall_clock_ms() - before_ms > 2_000 * SAMPLE_SECONDS:
                    await trio.sleep(1)  # Sockets that have closed meanwhile still look open.

    async def _follow_blocks(self) -> None:
        await self._live.count.wait_for(bool)
        with self._runtime.events.subscribe(BlockExecuted) as events, suppress(NodeEndedError):
            while True:
                if isinstance(event := await events.receive(), BlockExecuted):
                    self._on_block(event)

    def _on_block(self, block: BlockExecuted) -> None:
        members = self._runtime.replica.final.membership.members
        if block.result.rolls:
            self._record(Rolled())
        for slot, _, receipts in block.result.actions:
            if members[slot].guest and any(each.code in _LATE_CODES for each in receipts):
                self._late.add(slot)

    def _record_refused(self, *, is_last: bool = False) -> None:
        self._refusals.report(self._record_refusals, is_last=is_last)
        if self._late:
            self._record(TapsLate(pack_slots(self._late)))
            self._late.clear()

    def _record_refusals(self, code: str, count: int) -> None:
        log.info("phones refused count=%d reason=%s", count, code or "other")
        self._record(PhonesRefused(code, count))

    def _sample(self, *, repeats: bool) -> None:
        """Record the changes since the last sample, and with `repeats` all connected phones."""
        membership, now = self._runtime.replica.final.membership, trio.current_time()
        earlier, self._connected = self._connected, {}
        quiet_seconds: dict[Channel, float] = {}
        for session in self._live.admitted:
            (part, key), liveness = session.client, session.channel.liveness
            if part is Part.SEATS and _answers(session.channel, now):
                self._connected[key] = liveness
                quiet_seconds[session.channel] = liveness.quiet_seconds(now)
        for channel in due_for_ping(quiet_seconds):
            channel.ping()
        changes = defaultdict[Contact, list[int]](list)
        for key in earlier | self._connected:
            if key in earlier and key in self._connected and not repeats:
                continue
            if (slot := membership.slot_of(key_id(bytes.fromhex(key)))) is None:
                self._connected.pop(key, None)  # Its seat was at the previous table.
            elif key in self._connected:
                changes[Contact.CONNECTED].append(slot)
            elif membership.has_ended or membership.is_removed(slot):
                changes[Contact.DONE].append(slot)
            else:
                changes[_lost_contact(earlier[key], now)].append(slot)
        for contact, slots in changes.items():
            names = some_names([membership.members[slot].nickname for slot in slots])
            log.info("phones changed state=%s count=%d names=%s", contact, len(slots), names)
            ago_ms = 1_000 * SILENT_SECONDS if contact is Contact.SILENT else 0
            self._record(PhonesChanged(contact, pack_slots(slots), ago_ms))


def _lost_contact(liveness: Liveness, now: float) -> Contact:
    if liveness.has_said_goodbye:
        return Contact.CLOSED
    return Contact.SILENT if liveness.unanswered_seconds(now) >= SILENT_SECONDS else Contact.BROKEN
