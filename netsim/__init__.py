"""Deterministic, seed-driven simulator for testing BitCraps tables under injected faults.

    from netsim import load_scenario, simulate

    simulate(load_scenario("party"), seed=1).assert_ok()

`netsim.api` defines the names that this package exports.
"""

TYPE_CHECKING = False  # Ctrl-C during an import of `typing` here would print a traceback.

if TYPE_CHECKING:
    from netsim.api import *  # noqa: F403  (its `__all__` is the list)
else:
    # Loaded on first use, so that helper processes can import one module without the simulator.
    def __getattr__(name: str) -> object:
        from importlib import import_module

        return getattr(import_module("netsim.api"), name)

    def __dir__() -> list[str]:
        return sorted({*globals(), *__getattr__("__all__")})
