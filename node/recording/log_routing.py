"""Delivers each node's log records to its own handlers, without changing what a program logs.

A node touches only the loggers of `PACKAGES`. It needs records at `INFO` level for its log file, so
it lowers their level. The program's handlers still get only the records that the program's own
levels let through.
"""

import logging
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import NamedTuple, override

PACKAGES = ("node", "transport")
"""The project's own loggers. Only they write at debug level: libraries would log invites there."""
_OWNER = ContextVar[object]("log owner", default=None)
"""Identifies the node for which a task works. One process can run several nodes."""


class _Route(NamedTuple):
    handler: logging.Handler
    owner: object
    lowers_level: bool


_routes: tuple[_Route, ...] = ()
_lock = threading.RLock()
"""Guards changes of `_routes` and of the loggers, because nodes may run in several threads."""


def _deliver(record: logging.LogRecord) -> None:
    """Pass a record to the handlers of its node, and to those that belong to no node."""
    routes, owner = _routes, _OWNER.get()
    if owner is None and len(owners := {route.owner for route in routes} - {None}) == 1:
        (owner,) = owners
    for route in routes:
        if route.owner in {None, owner} and record.levelno >= route.handler.level:
            route.handler.handle(record)


class _PackageHandler(logging.Handler):
    """The handler of one of `PACKAGES` while there is a route."""

    def __init__(self, package: str) -> None:
        super().__init__()
        self._logger = logging.getLogger(package)
        self._lowered_to: int | None = None
        self._program_level = logging.NOTSET
        self._program_propagates = False
        self._filtered: list[logging.Handler] = []

    def update(self) -> None:
        """Give the logger the handler and the level that the routes need, or restore it."""
        needed = [route.handler.level for route in _routes if route.lowers_level]
        if needed:
            self._lower(min(needed))
        elif self._lowered_to is not None:
            self._restore()
        if _routes:
            self._logger.addHandler(self)
        else:
            self._logger.removeHandler(self)

    def _lower(self, level: int) -> None:
        logger = self._logger
        self._program_level = self._level_of(logger)
        if self._lowered_to is None:
            self._program_propagates, logger.propagate = logger.propagate, False
            self._filtered = [handler for handler in logger.handlers if handler is not self]
            for handler in self._filtered:
                handler.addFilter(self._is_wanted)
        self._lowered_to = min(level, self._threshold(logger))
        logger.setLevel(self._lowered_to)

    def _restore(self) -> None:
        self._logger.setLevel(self._level_of(self._logger))
        self._logger.propagate = self._program_propagates
        for handler in self._filtered:
            handler.removeFilter(self._is_wanted)
        self._lowered_to, self._program_propagates, self._filtered = None, False, []

    def _level_of(self, logger: logging.Logger) -> int:
        """Return the level that the program has given a logger, perhaps while a node runs."""
        is_lowered = logger is self._logger and logger.level == self._lowered_to
        return self._program_level if is_lowered else logger.level

    def _threshold(self, logger: logging.Logger) -> int:
        """Return the effective level that a logger would have without any node."""
        level = self._level_of(logger)
        return level if level or logger.parent is None else self._threshold(logger.parent)

    def _is_wanted(self, record: logging.LogRecord) -> bool:
        if record.name.partition(".")[0] != self._logger.name:
            return True  # The program's handler may serve other loggers too.
        return record.levelno >= self._threshold(logging.getLogger(record.name))

    @override
    def handle(self, record: logging.LogRecord) -> bool:
        """Deliver a record, and propagate it if the program would have got it without a node."""
        _deliver(record)
        root = logging.getLogger()
        if self._program_propagates and root.handlers and self._is_wanted(record):
            root.callHandlers(record)
        return True


_package_handlers = tuple(map(_PackageHandler, PACKAGES))


class _LibraryHandler(logging.Handler):
    @override
    def handle(self, record: logging.LogRecord) -> bool:
        if record.levelno >= logging.INFO and record.name.partition(".")[0] not in PACKAGES:
            _deliver(record)
        return True


def capture_libraries() -> None:
    """Route the records of all other loggers too, and keep them from the user's terminal.

    This configures the root logger, so only a command that owns its process may call it.
    """
    root = logging.getLogger()
    root.addHandler(_LibraryHandler())
    root.setLevel(logging.INFO)


@contextmanager
def logging_for(owner: object) -> Iterator[None]:
    """Attribute the records of a `with` block, and of the tasks that it starts, to one node."""
    with _OWNER.set(owner):
        yield


@contextmanager
def routing_to(handler: logging.Handler, *, lowers_level: bool) -> Iterator[None]:
    """Pass records to `handler` during a block. The blocks of several nodes may end in any order.

    Inside `logging_for`, the handler gets only that node's records. With `lowers_level`, it gets
    all at its own level, and otherwise only those that are logged anyway.
    """
    route = _Route(handler, _OWNER.get(), lowers_level)
    with _lock:
        _set_routes(*_routes, route)
    try:
        yield
    finally:
        with _lock:
            _set_routes(*(each for each in _routes if each is not route))


def _set_routes(*routes: _Route) -> None:
    global _routes  # noqa: PLW0603  (loggers are global too)
    _routes = routes
    for handler in _package_handlers:
        handler.update()
