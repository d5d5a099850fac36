"""The current game's report, which is computed once for all guests who ask together."""

import math

import trio
from msgspec.structs import replace

from node.lifecycle.open_table import OpenTable
from node.results.game_report import Excerpts
from node.results.people import Labels

LIFETIME_SECONDS = 10
"""How long a report is reused at one block. Results from peers can change the standings too."""
PAUSE_FACTOR = 4
"""Seconds between two computations, for each second that the first one took."""


class SharedReport:
    """A cache that lets guests keep the node busy with reports for a fifth of its time at most."""

    def __init__(self) -> None:
        """Start without a report."""
        self._lock = trio.Lock()
        self._report: Excerpts | None = None
        self._basis: tuple[bytes, Labels, bool] | None = None  # With the chain id.
        self._height = 0
        self._expires_at = self._resumes_at = -math.inf

    async def get(self, table: OpenTable) -> Excerpts:
        """Return a report that covers the block that is final now, without the private parts."""
        runtime = table.runtime
        height = runtime.replica.final.height
        async with self._lock:
            basis = (
                runtime.table.chain_id,
                table.group.results.labels,
                table.member.is_disputed,
            )
            is_current = self._basis == basis and self._height >= height
            if self._report and is_current and trio.current_time() < self._expires_at:
                return self._report
            await trio.sleep_until(self._resumes_at)
            started, height = trio.current_time(), runtime.replica.final.height
            with trio.CancelScope(shield=True):  # A guest who hangs up must not waste the work.
                report = await table.game_report()
            public = replace(report.standings, results=(), groups=(), damaged=(), new_devices=())
            self._report = Excerpts(replace(report, standings=public, owner=""))
            self._basis, self._height, now = basis, height, trio.current_time()
            self._expires_at = now + LIFETIME_SECONDS
            self._resumes_at = now + PAUSE_FACTOR * (now - started)
            return self._report
