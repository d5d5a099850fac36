"""Simplex BFT consensus, the randomness beacon and their wire format.

This package is sans-IO: it does not read a clock, draw random numbers or open a socket.

`consensus.api` defines the names that this package exports.
"""

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from consensus.api import *  # noqa: F403  (its `__all__` is the list)
else:
    # Loaded on first use, so that a command which needs only the encoding starts faster.
    def __getattr__(name: str) -> object:
        return getattr(import_module("consensus.api"), name)

    def __dir__() -> list[str]:
        return sorted({*globals(), *__getattr__("__all__")})
