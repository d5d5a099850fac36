"""Keeps a node's sockets and locks out of the processes that an embedding program forks.

A forked worker inherits every descriptor. It would hold the node's port and the lock of its data
directory, keep its links open, and take a share of its datagrams, even after the node has stopped.
"""

import os
from contextlib import suppress
from typing import Protocol
from weakref import WeakSet


class _HasDescriptor(Protocol):
    def fileno(self) -> int: ...


_kept = WeakSet[_HasDescriptor]()


def keep_from_forks[T: _HasDescriptor](resource: T) -> T:
    """Return a socket or a file, which no forked child will hold open."""
    _kept.add(resource)
    return resource


def _release_in_child() -> None:
    # Closing would free a number that the child's copy of the object could later close again.
    with open(os.devnull, "rb", buffering=0) as null:  # noqa: PTH123
        for resource in _kept:
            with suppress(OSError, ValueError):  # It is closed, or simulated.
                descriptor = resource.fileno()
                os.dup2(null.fileno(), descriptor, os.get_inheritable(descriptor))
    _kept.clear()


if hasattr(os, "register_at_fork"):  # Windows cannot fork.
    os.register_at_fork(after_in_child=_release_in_child)
