"""Temporary changes to the running code, for plug-ins and for a scenario's `[limits]`."""

# ruff: noqa: ANN401
# Any attribute of any module or class can be patched.

from collections.abc import Callable
from contextlib import ExitStack
from functools import wraps
from types import FunctionType
from typing import Any

from netsim.scenario.schema import LimitsSection
from node.game.craps.rules import rules_for
from node.replica import absence, membership, replica, state, state_sync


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

    def undo(self) -> None:
        """Restore all replaced attributes."""
        self._originals.close()

    def _set(self, owner: Any, name: str, value: Any) -> None:
        setattr(owner, name, value)
        rules_for.cache_clear()  # Cached rules may have been computed from the old value.


def _counted(function: Callable[..., Any], uses: dict[str, int], label: str) -> Callable[..., Any]:
    uses[label] = 0

    @wraps(function)
    def counted(*args: Any, **options: Any) -> Any:
        uses[label] += 1
        return function(*args, **options)

    return counted
