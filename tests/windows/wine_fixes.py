"""Workarounds for gaps in Wine 8, installed as `sitecustomize`. Real Windows needs none of them."""

import importlib
import sys


class ImportFixes:
    """An import hook that finds no module, and patches packages while they are being imported.

    Importing them here instead would slow down every process, and change its loaded modules.
    """

    def find_spec(self, name: str, *_: object, **__: object) -> None:
        if name == "trio.socket":
            # trio looks for layered socket providers with a request that Wine rejects. Wine has no
            # such providers, so the default request, for the base socket, gives the right answer.
            module = vars(importlib.import_module("trio._core._io_windows"))
            base_socket = module["_get_underlying_socket"]
            module["_get_underlying_socket"] = lambda sock, **_: base_socket(sock)
        elif name == "truststore._api":
            # Wine matches no IP address in a certificate, and rejects truststore's request for a
            # private authority. So OpenSSL checks certificates, as it does on Linux.
            windows = vars(importlib.import_module("truststore._windows"))
            openssl = vars(importlib.import_module("truststore._openssl"))
            for function in ("_configure_context", "_verify_peercerts_impl"):
                windows[function] = openssl[function]


def refuse_wmi_query(_query: str) -> str:
    raise OSError("WMI is disabled")


sys.meta_path.insert(0, ImportFixes())
# Wine aborts in this function. Without it, `shutil.copy2` reads and writes the file itself.
vars(importlib.import_module("_winapi")).pop("CopyFile2", None)
# `wine.py` disables WMI, so `platform.uname` would wait two seconds for it in every process.
vars(importlib.import_module("_wmi"))["exec_query"] = refuse_wmi_query
