"""Temporary changes to the running code, for plug-ins and for a scenario's `[limits]`."""

# ruff: noqa: ANN401
# Any attribute of any module or class can be patched.

from collections.abc import Callable
from contextlib import ExitStack
from functools import wraps
from importlib import import_module
from inspect import get_annotations
from types import FunctionType, ModuleType
from typing import Any

import msgspec

from netsim.checkers.screens.sizes import SMALL_SIZES
from netsim.scenario.schema import LimitsSection
from node.game.craps.rules import rules_for
from node.replica import absence, membership, replica, state, state_sync

_SMALL_BUFFERS = {
    "consensus.simplex.block_sync": {"BODIES_PER_REQUEST": 4},
    "consensus.simplex.chain": {"FINAL_BLOCKS_MAX": 4},
    "node.recording.ring_buffer": {"FILE_BYTES_MAX": 64 << 10},
    "node.replica.state_sync": {"CHUNK_BYTES": 256, "EPOCH_CHANGES_BYTES_MAX": 1},
    "node.results.result_exchange": {"OFFERS_PER_FRAME": 1},
    "node.runtime.recent_blocks": {"ROLL_BLOCKS_KEPT": 2},
    "node.runtime.runtime": {"BATCH_FRAMES_MAX": 3},
    "node.runtime.saved_statistics": {"SAVE_INTERVAL_SECONDS": 3},
    "node.storage.journal": {"VIEWS_KEPT": 1},
    "node.storage.store": {"FINALS_PER_PRUNING": 2, "VIEWS_KEPT": 1},
    "node.storage.wal": {"WAL_BYTES": 16 << 10},
    "node.web.state.feed": {"DOCUMENTS_KEPT": 2},
}
"""The constants that `small_buffers` sets, by module. Each concerns only a node's own work."""
_RAIL = {"RAIL_PLAYERS": SMALL_SIZES.rail}
_SMALL_SCREENS = {
    "node.results.game_report": {"ROWS_MAX": SMALL_SIZES.rail, "LEADERS": SMALL_SIZES.leaders},
    "node.terminal.table_text": _RAIL,
    "node.views.crowd": _RAIL,
    "node.views.finale": {"WINNERS_NAMED": SMALL_SIZES.names},
    "node.views.needs": _RAIL,
    "node.views.table": {"TOP_WINS": SMALL_SIZES.names},
    "node.web.api.live": _RAIL,
    "node.web.state.feed": {
        **_RAIL,
        "DICE_FIRST_MEMBERS": SMALL_SIZES.rail,
        "RECENT_ROLLS": SMALL_SIZES.rolls,
        "PLAYERS_PER_PAGE": SMALL_SIZES.page,
    },
    "node.web.state.lobby": _RAIL,
}
"""The constants that `small_screens` sets, by module."""
_SHORT_LEASES = {
    "node.group.admission.policy": {"PHONE_REQUEST_MS": 3_000},
    "node.web.http.websocket": {"PING_SECONDS": 1},
}
"""The constants that `short_leases` sets, by module."""


class Patcher:
    """Replaces attributes of modules and classes, and restores them later."""

    def __init__(self, uses: dict[str, int] | None = None) -> None:
        """Create a patcher with no active patches. It counts its functions' calls in `uses`."""
        self._uses = uses
        self._originals = ExitStack()

    def patch(self, owner: Any, name: str, value: Any) -> None:
        """Replace an attribute of a module, or of the class or base class that defines it."""
        owners = [each for each in getattr(owner, "__mro__", (owner,)) if name in vars(each)]
        if not owners:
            raise AttributeError(f"{getattr(owner, '__name__', owner)} has no attribute {name!r}")
        owner = owners[0]
        if isinstance(owner, ModuleType):
            _evaluate_annotations(owner)
        self._originals.callback(self._set, owner, name, owner.__dict__[name])
        if self._uses is not None and isinstance(value, FunctionType):
            value = _counted(value, self._uses, f"patch {name}")
        self._set(owner, name, value)

    def scale_limits(self, limits: LimitsSection) -> None:
        """Replace the protocol's constants with those that a scenario's `[limits]` section sets."""
        if limits.snapshot_blocks:
            self.patch(replica, "SNAPSHOT_BLOCKS", limits.snapshot_blocks)
            self.patch(state_sync, "SYNC_LAG_BLOCKS", 2 * limits.snapshot_blocks)
        if limits.absence.ms:
            self.patch(absence, "ABSENT_MS", limits.absence.ms)
        if limits.epoch.ms:
            self.patch(membership, "EPOCH_MS_MIN", limits.epoch.ms)
            self.patch(state, "EPOCH_MS_MIN", limits.epoch.ms)
        if limits.small_buffers:
            self._set_constants(_SMALL_BUFFERS)
        if limits.small_screens:
            self._set_constants(_SMALL_SCREENS)
        if limits.short_leases:
            self._set_constants(_SHORT_LEASES)

    def _set_constants(self, constants: dict[str, dict[str, int]]) -> None:
        # Import all first, or a module could keep a patched value that it has imported.
        for module in [*map(import_module, _SMALL_BUFFERS | _SMALL_SCREENS | _SHORT_LEASES)]:
            for name, value in constants.get(module.__name__, {}).items():
                self.patch(module, name, value)

    def undo(self) -> None:
        """Restore all replaced attributes."""
        self._originals.close()

    def _set(self, owner: Any, name: str, value: Any) -> None:
        setattr(owner, name, value)
        rules_for.cache_clear()  # Cached rules may have been computed from the old value.


def _evaluate_annotations(module: ModuleType) -> None:
    """Fix the limits of a module's records, which would otherwise keep a patched constant.

    A class evaluates its annotations on first use, and then caches them.
    """
    for value in vars(module).values():
        if isinstance(value, type) and issubclass(value, msgspec.Struct):
            get_annotations(value)


def _counted(function: Callable[..., Any], uses: dict[str, int], label: str) -> Callable[..., Any]:
    uses[label] = 0

    @wraps(function)
    def counted(*args: Any, **options: Any) -> Any:
        uses[label] += 1
        return function(*args, **options)

    return counted
