"""A value that tasks can wait for."""

from collections.abc import Callable

import trio


class Watched[T]:
    """Holds a value, and wakes the waiting tasks when it changes. A slow task skips values.

    Attributes:
        value: The current value. Change it with `set`.
        changed: The event that the next change sets.
    """

    def __init__(self, value: T) -> None:
        self.value = value
        self.changed = trio.Event()

    def set(self, value: T) -> None:
        """Replace the value, unless it is equal to the current one."""
        if value != self.value:
            changed, self.value, self.changed = self.changed, value, trio.Event()
            changed.set()

    async def wait_for(self, condition: Callable[[T], object]) -> T:
        """Return the value as soon as it satisfies `condition`."""
        while not condition(self.value):
            await self.changed.wait()
        return self.value
