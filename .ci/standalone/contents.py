"""What goes into the standalone file, and under which licenses. See `bitcraps.spec`."""

import json
import re
import shutil
import subprocess
import sys
import sysconfig
import tomllib
from collections.abc import Iterable, Iterator
from hashlib import sha256
from importlib import metadata
from pathlib import Path, PurePath

from packaging.requirements import Requirement

ROOT = Path(__file__).resolve().parents[2]
PACKAGES = ("node", "consensus", "transport")
"""The simulator is left out."""
EXTRAS = ("ble", "metrics")
"""Nothing can be added to the file later, so it has every extra that `bitcraps` can use."""
CBOR_TAG_MODULES = ("datetime", "decimal", "email.parser", "fractions", "ipaddress", "re", "uuid")
"""The compiled code of cbor2 imports these when it decodes a tag."""
UNUSED_MODULES = ("netsim", "tkinter", "readline", "curses", "pydoc", "pdb", "unittest", "test")
DATA_SUFFIXES = (".html", ".css", ".js", ".json", ".svg", ".txt")
LICENSE_NAME = re.compile(r"LICEN[CS]E|COPYING|NOTICE", re.IGNORECASE)
OWN_LICENSES = ROOT / "node/web/static/licenses.txt"
"""Has the sections for BitCraps and for the libraries in its page."""
INTRODUCTION = """\
Licenses of BitCraps and of everything in its standalone file

Each Python package is unmodified, and its authors publish its source code. To replace one, such as
zeroconf (LGPL), install your version and run `make dist` in the source code of BitCraps.

Python includes further software, such as OpenSSL, Expat and libffi. Its notices are at
https://docs.python.org/3/license.html. SQLite is in the public domain.
"""


def find_dependencies() -> list[metadata.Distribution]:
    """Return the installed packages that BitCraps and `EXTRAS` need on this system."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]
    extras = (text for extra in EXTRAS for text in project["optional-dependencies"][extra])
    pending, found = [*project["dependencies"], *extras], {}
    while pending:
        requirement = Requirement(pending.pop())
        if requirement.marker is None or requirement.marker.evaluate({"extra": ""}):
            package = metadata.distribution(requirement.name)
            if package.name not in found:
                found[package.name] = package
                pending += package.requires or ()
    return [found[name] for name in sorted(found, key=str.lower)]


def module_names(files: Iterable[PurePath]) -> set[str]:
    """Return the modules among files whose paths are relative to the import path."""
    modules = (file for file in files if file.suffix in {".py", ".so", ".pyd"})
    names = ((*file.parent.parts, file.name.partition(".")[0]) for file in modules)
    return {
        ".".join(parts).removesuffix(".__init__")
        for parts in names
        if all(part.isidentifier() for part in parts)
    }


def source_files() -> list[Path]:
    """Return the project's own modules in the file."""
    return sorted(path for package in PACKAGES for path in (ROOT / package).rglob("*.py"))


def data_files() -> list[tuple[str, str]]:
    """Return each file of the web UI and the reports, with its directory in the standalone file."""
    paths = (path for path in (ROOT / "node").rglob("*") if path.suffix in DATA_SUFFIXES)
    shipped = (path for path in paths if not path.is_relative_to(ROOT / "node/web/page"))
    return [(str(path), str(path.parent.relative_to(ROOT))) for path in shipped]


def hash_sources() -> str:
    """Return a hash that differs between builds of different code."""
    return sha256(b"".join(path.read_bytes() for path in source_files())).hexdigest()


def hidden_imports(dependencies: Iterable[metadata.Distribution]) -> list[str]:
    """Return the modules that PyInstaller may miss, because no `import` statement names them."""
    names = module_names(path.relative_to(ROOT) for path in source_files())
    for package in dependencies:
        if any(map(_may_hide_imports, package.files)):
            names |= module_names(package.files)
    return sorted({*names, *CBOR_TAG_MODULES})


def _may_hide_imports(file: metadata.PackagePath) -> bool:
    """Return True for compiled code, and for a package that imports its modules on first use."""
    if file.name == "__init__.py":
        return "import_module(" in file.read_text("utf-8")
    return file.suffix in {".so", ".pyd"}


def excluded_modules(dependencies: Iterable[metadata.Distribution]) -> list[str]:
    """Return what must stay out, even though it is installed and an optional import names it."""

    def top_level(packages: Iterable[metadata.Distribution]) -> set[str]:
        files = (file for package in packages for file in package.files or ())
        return {name.partition(".")[0] for name in module_names(files)}

    installed = top_level(metadata.distributions(path=[sysconfig.get_path("purelib")]))
    others = installed - top_level(dependencies) - {*PACKAGES, *sys.stdlib_module_names}
    return sorted({*others, *UNUSED_MODULES})


def write_icon(path: Path) -> Path:
    """Draw the page's icon as a Windows icon with all usual sizes, and return `path`."""
    from io import BytesIO

    from PIL import Image
    from resvg_py import svg_to_bytes

    svg = (ROOT / "node/web/page/icon.svg").read_text("utf-8")
    Image.open(BytesIO(bytes(svg_to_bytes(svg_string=svg, width=256, height=256)))).save(path)
    return path


def collect_licenses(dependencies: list[metadata.Distribution], binaries: Iterable[str]) -> str:
    """Return the text of all licenses.

    Args:
        dependencies: The packages in the file.
        binaries: The paths of all libraries and compiled modules in the file.

    Raises:
        SystemExit: The license of a package or library is unknown.
    """
    python = (Path(sysconfig.get_path("stdlib")), Path(sys.base_prefix))
    texts = {
        f"Python {sys.version.split()[0]}": "\n".join(
            _read(path) for directory in python for path in directory.glob("LICENSE*.txt")
        ),
    }
    for package in (*dependencies, metadata.distribution("pyinstaller")):  # It starts the file.
        texts[f"{package.name} {package.version}"] = "\n".join(_package_licenses(package))
    owned = {Path(file.locate()).resolve() for package in dependencies for file in package.files}
    for path in sorted({Path(binary).resolve() for binary in binaries} - owned):
        if notice := _system_license(path):
            texts[path.name] = notice
        elif not path.is_relative_to(Path(sys.base_prefix).resolve()):
            texts[str(path)] = ""
    if unknown := [name for name, text in texts.items() if not text]:
        sys.exit(f"cannot find the license of {', '.join(unknown)}")
    # Debian's notices refer to these files instead of quoting them.
    for name in sorted(set(re.findall(r"common-licenses/([\w.-]*\w)", "".join(texts.values())))):
        if (path := Path("/usr/share/common-licenses", name)).exists():
            texts[f"common-licenses/{name}"] = _read(path)
    sections = (f"{'=' * 80}\n{name}\n{'=' * 80}\n{text}" for name, text in texts.items())
    return "\n".join((INTRODUCTION, _read(OWN_LICENSES), *sections))


def _read(path: Path) -> str:
    return path.read_text("utf-8", errors="replace")


def _package_licenses(package: metadata.Distribution) -> Iterator[str]:
    """Yield a package's license files, and the libraries that it says are compiled into it.

    Some wheels have no license file. The name of their license then stands in for it.
    """
    files = [file for file in package.files if file.parts[0].endswith(".dist-info")]
    if licenses := [file for file in files if LICENSE_NAME.search(file.name)]:
        yield from (_read(Path(file.locate())) for file in licenses)
    elif name := package.metadata.get("License-Expression") or package.metadata.get("License"):
        yield "\n".join((f"License: {name}", *package.metadata.get_all("Project-URL", ())))
    for file in files:
        if "sboms" in file.parts:  # A software bill of materials (PEP 770), in CycloneDX format.
            for part in json.loads(file.read_text("utf-8")).get("components", ()):
                terms = (
                    entry.get("expression") or entry["license"].get("id", "")
                    for entry in part.get("licenses", ())
                )
                yield f"Contains {part['name']} {part.get('version', '')} {', '.join(terms)}"


def _system_license(library: Path) -> str:
    """Return the copyright file of the Debian or Ubuntu package that has `library`, or ""."""
    if not (dpkg := shutil.which("dpkg-query")) or not library.is_relative_to("/usr"):
        return ""
    # The package may list the file under /lib, which is a link to /usr/lib.
    pattern = f"*/{library.relative_to('/usr')}"
    found = subprocess.run([dpkg, "--search", pattern], capture_output=True, text=True, check=False)
    path = Path("/usr/share/doc", found.stdout.partition(":")[0], "copyright")
    return _read(path) if path.exists() else ""
