"""Lets a strategy file import the modules that lie beside it."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import ModuleType


class OwnModules:
    """The modules that one run of a strategy file has imported from its folder.

    They are visible only while that run's code executes. Each session therefore starts with fresh
    global variables, and two strategies can have different modules of the same name.
    """

    def __init__(self, folder: Path) -> None:
        """Start without any module. `folder` must be absolute."""
        self._folder = folder
        self._modules: dict[str, ModuleType] = {}

    @contextmanager
    def importable(self) -> Iterator[None]:
        """Make the folder's modules importable during a `with` block."""
        entry = str(self._folder)
        if is_added := entry not in sys.path:
            sys.path.append(entry)  # Last, so that no file there replaces a module of the node.
        sys.modules.update(self._modules)
        count = len(sys.modules)
        try:
            yield
        finally:
            if is_added and entry in sys.path:
                sys.path.remove(entry)
            if len(sys.modules) > count:  # Take a copy, because other threads import too.
                self._adopt(dict([*sys.modules.copy().items()][count:]))
            for name in self._modules:
                sys.modules.pop(name, None)

    def _adopt(self, imported: dict[str, ModuleType]) -> None:
        own = {*self._modules, *(name for name, each in imported.items() if self._holds(each))}
        self._modules |= {
            name: module for name, module in imported.items() if name.partition(".")[0] in own
        }

    def _holds(self, module: ModuleType) -> bool:
        if (spec := getattr(module, "__spec__", None)) is None:
            return False
        places = spec.submodule_search_locations or [spec.origin or ""]
        return any(Path(place).parent == self._folder for place in places)
