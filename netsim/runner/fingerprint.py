"""Fingerprint the code and libraries on which the result of a simulation depends.

A sweep (many seeds of one scenario) refuses a worker whose fingerprint differs from its own.
"""

import ast
import sys
from collections.abc import Iterable
from hashlib import blake2b
from importlib.metadata import version
from importlib.util import find_spec
from pathlib import Path

from netsim.model.determinism import PROJECT_PACKAGES

LIBRARIES = ("cbor2", "cryptography", "h11", "msgspec", "PyNaCl", "trio", "websockets")
"""The libraries that encode, encrypt or schedule something in a simulated run."""


def fingerprint_code(plugins: Iterable[str]) -> dict[str, str]:
    """Return the version or hash of each part of this installation, by the part's name.

    The parts are Python (without its patch level, as in a replay token), `LIBRARIES`, the packages
    of this project, and every module outside the standard library that a plug-in imports. `plugins`
    holds the source code of each plug-in. Files are read from disk, so uncommitted edits count.
    """
    modules = set(PROJECT_PACKAGES)
    for statement in (each for source in plugins for each in ast.walk(ast.parse(source))):
        if isinstance(statement, ast.Import):
            modules.update(alias.name.partition(".")[0] for alias in statement.names)
        elif isinstance(statement, ast.ImportFrom) and statement.module:
            modules.add(statement.module.partition(".")[0])
    return {
        "Python": sys.implementation.cache_tag,
        **{name: _hash_sources(name) for name in sorted(modules - sys.stdlib_module_names)},
        **{name: version(name) for name in LIBRARIES},
    }


def _hash_sources(module: str) -> str:
    """Hash the Python and TOML files of a top-level module. Line endings do not count."""
    if (spec := find_spec(module)) is None:
        return "missing"
    files = {"": Path(spec.origin)} if spec.origin else {}
    for root in map(Path, spec.submodule_search_locations or ()):
        for path in (*root.rglob("[!.]*.py"), *root.rglob("[!.]*.toml")):
            files[path.relative_to(root).as_posix()] = path
    digest = blake2b(digest_size=8)
    for name, path in sorted(files.items()):
        digest.update(b"%b\0%b\0" % (name.encode(), path.read_bytes().replace(b"\r\n", b"\n")))
    return digest.hexdigest()
