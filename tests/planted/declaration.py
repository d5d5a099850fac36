"""The description of a planted bug, and the decorator that declares one."""

from collections.abc import Callable
from dataclasses import dataclass

from netsim.runner.patcher import Patcher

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

    It is the name of a scenario, the name of an attacker's strategy in the stress test `stopping`,
    or the word "groups", which stands for the stress test of that name.
    """
    seeds: int


DECLARED_BUGS: list[Bug] = []
"""The bugs that `bug` has declared so far. `bugs.BUGS` is the complete list."""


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
