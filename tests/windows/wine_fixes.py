"""Workarounds for gaps in Wine 8, installed as `sitecustomize`. Real Windows needs none of them."""

import importlib
import sys


class TrioFix:
    """An import hook that finds no module, and patches trio while trio is being imported.

    Importing trio here instead would slow down every process, and change its loaded modules.
    """

    def find_spec(self, name: str, *_: object, **__: object) -> None:
        if name == "trio.socket":
            # trio looks for layered socket providers with a request that Wine rejects. Wine has no
            # such providers, so the default request, for the base socket, gives the right answer.
            module = vars(importlib.import_module("trio._core._io_windows"))
            base_socket = module["_get_underlying_socket"]
            module["_get_underlying_socket"] = lambda sock, **_: base_socket(sock)


sys.meta_path.insert(0, TrioFix())
# Wine aborts in this function. Without it, `shutil.copy2` reads and writes the file itself.
vars(importlib.import_module("_winapi")).pop("CopyFile2", None)
