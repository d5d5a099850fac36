"""The description of a planted bug, and the patcher that plants it in the running code."""

# ruff: noqa: ANN401
# Any attribute of any module or class can be patched.

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from netsim.scenario.schema import LimitsSection
from node.game.craps.rules import rules_for
from node.replica import absence, membership, replica, state, state_sync


class Patcher:
    """Replaces attributes of modules and classes, and restores them later."""

    def __init__(self) -> None:
        """Create a patcher with no active patches."""
        self._originals: list[tuple[Any, str, Any]] = []

    def patch(self, owner: Any, name: str, value: Any) -> None:
        """Replace an attribute of a module, or of the class or base class that defines it."""
        owners = [each for each in getattr(owner, "__mro__", (owner,)) if name in vars(each)]
        if not owners:
            raise AttributeError(f"{getattr(owner, '__name__', owner)} has no attribute {name!r}")
        owner = owners[0]
        self._originals.append((owner, name, owner.__dict__[name]))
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
        for owner, name, value in reversed(self._originals):
            self._set(owner, name, value)
        self._originals.clear()

    def _set(self, owner: Any, name: str, value: Any) -> None:
        setattr(owner, name, value)
        rules_for.cache_clear()  # Cached rules may have been computed from the old value.


Plant = Callable[[Patcher], None]


@dataclass(frozen=True, slots=True)
class Bug:
    """A planted bug, the scenario that exposes it, and the number of seeds allowed to find it."""

    name: str
    description: str
    plant: Plant
    rule: str
    """The name of the rule that the simulator must report as violated for the bug to be found.

    It is the first word of the failure message. A failure of any other rule is an accident, and
    does not count.

    Some bugs show only through another safeguard. For example, nodes whose states differ reject
    each other's blocks, which violates the rule `blame`. A bug with the rule `digests` shows only
    as different trace hashes in processes with different values of PYTHONHASHSEED.
    """
    scenario: str
    """The name of the test that exposes the bug.

    It is the name of a scenario, the name of an attacker's strategy in `netsim stress stopping`, or
    the word "groups", which stands for `netsim stress groups`.
    """
    seeds: int


DECLARED_BUGS: list[Bug] = []
"""The bugs that `bug` has declared so far. `planted_bugs.BUGS` is the complete list."""


def bug(name: str, *, rule: str, scenario: str, seeds: int) -> Callable[[Plant], Plant]:
    """Return a decorator that registers a function as planting the bug `name`.

    The first line of that function's docstring becomes the bug's description. The arguments are the
    fields of `Bug` with the same names.
    """

    def declare(plant: Plant) -> Plant:
        description = (plant.__doc__ or "").partition("\n")[0]
        DECLARED_BUGS.append(Bug(name, description, plant, rule, scenario, seeds))
        return plant

    return declare
