"""Install Windows CPython with the project's dependencies under `.venv`, and run it in Wine."""

import hashlib
import importlib.metadata
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path, PureWindowsPath

from packaging.requirements import Requirement

from tests.node.processes import ROOT

PYTHON_VERSION = (ROOT / ".python-version").read_text().strip()
DIRECTORY = ROOT / ".venv" / "windows"
"""Holds everything that is installed here, about 1.5 GB."""
CPYTHON, PREFIX = DIRECTORY / "cpython", DIRECTORY / "prefix"
SITE_PACKAGES = CPYTHON / "Lib" / "site-packages"
LOCK_FILES = tuple(ROOT / f"requirements{part}.lock" for part in ("", "-dev", "-dist"))
WINE_FIXES = Path(__file__).with_name("wine_fixes.py")
SPEC, STANDALONE_DIRECTORY = ROOT / ".ci/standalone/bitcraps.spec", DIRECTORY / "dist"
PYTHON = ("wine", str(CPYTHON / "python.exe"))
"""Starts Windows CPython. It needs `environment()`, and Wine 8 rejects files as its streams."""

REQUIRED_PROGRAMS = {
    "wine": "on Debian or Ubuntu, run `apt install wine wine64`",
    "ld": "on Debian or Ubuntu, run `apt install binutils`",
    "micromamba": "it downloads CPython for Windows, so install it from the Mamba project",
}
MARKER_VALUES = {
    "os_name": "nt",
    "sys_platform": "win32",
    "platform_system": "Windows",
    "platform_machine": "AMD64",
    "python_version": PYTHON_VERSION,
    "python_full_version": f"{PYTHON_VERSION}.0",
}
"""The environment against which the markers in the lock file are evaluated (PEP 508)."""
OMITTED_PACKAGES = ("numpy", "crapssim")
"""Importing numpy aborts Wine 8, and crapssim needs it. Tests that use them are skipped."""
DISABLED_LIBRARIES = (
    "mscoree",  # Wine would offer to download .NET.
    "mshtml",  # Wine would offer to download a browser engine.
    "wbemprox",  # Wine 8 aborts in the WMI query of `platform.uname`.
    "winedbg.exe",  # A crashed process would wait in the debugger.
)


def windows_path(path: Path) -> str:
    """Return the name of an absolute path in Wine, where drive Z: is the root directory."""
    return str(PureWindowsPath("Z:", path))


def environment(*also_disabled: str) -> dict[str, str]:
    """Return the environment variables for Wine. The arguments name more libraries to disable."""
    return {
        **os.environ,
        "WINEPREFIX": str(PREFIX),
        "WINEDEBUG": "-all",
        "WINEDLLOVERRIDES": ",".join((*DISABLED_LIBRARIES, *also_disabled)) + "=",
        "WINEPATH": windows_path(CPYTHON / "Library" / "bin"),
    }


def install() -> None:
    """Install everything, unless the installation is complete and up to date.

    Raises:
        SystemExit: A required program is missing. The message says how to install it.
    """
    inputs = b"".join(path.read_bytes() for path in (*LOCK_FILES, WINE_FIXES, Path(__file__)))
    digest, stamp = hashlib.sha256(bytes(ROOT) + inputs).hexdigest(), DIRECTORY / "installed"
    if stamp.exists() and stamp.read_text() == digest:
        return
    for program, advice in REQUIRED_PROGRAMS.items():
        if not shutil.which(program):
            sys.exit(f"The Windows tests need {program}; {advice}.")
    print(f"Installing Windows CPython {PYTHON_VERSION} in {DIRECTORY}", flush=True)
    if DIRECTORY.exists():
        shutil.rmtree(DIRECTORY)
    PREFIX.mkdir(parents=True)
    _run("micromamba", "create", "--quiet", "--yes", "--prefix", CPYTHON, "--platform=win-64",
         "--override-channels", "--channel=conda-forge", f"python={PYTHON_VERSION}")  # fmt: skip
    _install_packages()
    _create_prefix()
    stamp.write_text(digest)


@contextmanager
def server(*, has_mount_manager: bool = True) -> Iterator[None]:
    """Keep Wine's server running between commands. Afterward, end all processes of `PREFIX`.

    The server creates the sockets of all Windows programs, in its own network namespace. Tests on
    Linux have a private one, so they must start the server themselves, in a fixture.

    Each `stat` call waits for Wine's mount manager, so Python starts much faster without it. The
    standalone file needs it to find its own path.
    """
    # Wine derives a new file's access rights from its mode. A Windows profile is private.
    os.umask(0o077)
    _stop_server()  # An interrupted run may have left one in another network namespace.
    _run("wineserver", "--persistent")
    try:
        # Otherwise the first test would start Wine's services, and they would keep its pipes open.
        _run("wineboot", quiet=True, also_disabled=() if has_mount_manager else ("mountmgr.sys",))
        yield
    finally:
        _stop_server()


def _stop_server() -> None:
    # The first command fails if no server is running, which is fine.
    subprocess.run(["wineserver", "--kill"], env=environment(), check=False)
    _run("wineserver", "--wait")


def build_standalone() -> None:
    """Build the standalone file as `make dist` would on Windows, but with the fixes for Wine.

    It goes into `STANDALONE_DIRECTORY`, so that nobody publishes it. Call this inside `server`.
    """
    options = ("--clean", "--log-level=WARN", f"--workpath={windows_path(DIRECTORY / 'build')}",
               f"--distpath={windows_path(STANDALONE_DIRECTORY)}")  # fmt: skip
    build = subprocess.run(
        [*PYTHON, "-P", "-m", "PyInstaller", *options, windows_path(SPEC), "--",
         windows_path(WINE_FIXES)],
        env=environment(), check=False,
        stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
    )  # fmt: skip
    print(build.stdout.decode(errors="replace"), flush=True)
    build.check_returncode()


def _run(*argv: object, quiet: bool = False, also_disabled: tuple[str, ...] = ()) -> None:
    output = subprocess.DEVNULL if quiet else None
    subprocess.run(
        list(map(str, argv)), env=environment(*also_disabled), check=True,
        stdin=subprocess.DEVNULL, stdout=output, stderr=output,
    )  # fmt: skip


def _windows_requirements() -> Iterator[str]:
    """Yield the lock files' entries for Windows, with their hashes and without their markers.

    Even with `--platform`, pip would evaluate the markers for the system on which it runs.
    """
    locks = "".join(path.read_text() for path in LOCK_FILES)
    for entry in dict.fromkeys(locks.replace("\\\n", "").splitlines()):
        text, separator, hashes = entry.partition("--hash")
        requirement = Requirement(text)
        if requirement.name in OMITTED_PACKAGES:
            continue
        if requirement.marker is None or requirement.marker.evaluate(MARKER_VALUES):
            yield f"{requirement.name}{requirement.specifier} {separator}{hashes}"


def _install_packages() -> None:
    requirements = DIRECTORY / "requirements.txt"
    requirements.write_text("\n".join(_windows_requirements()))
    _run(sys.executable, "-P", "-m", "pip", "install", "--quiet", "--disable-pip-version-check",
         "--root-user-action=ignore", "--target", SITE_PACKAGES, "--upgrade", "--no-compile",
         "--platform=win_amd64", f"--python-version={PYTHON_VERSION}", "--no-deps",
         "--ignore-requires-python", "--require-hashes", "--requirement", requirements)  # fmt: skip
    # The equivalent of an editable installation: a path file, metadata and the commands.
    (SITE_PACKAGES / "bitcraps.pth").write_text(windows_path(ROOT))
    project = importlib.metadata.distribution("bitcraps")
    metadata = SITE_PACKAGES / f"bitcraps-{project.version}.dist-info"
    metadata.mkdir()
    (metadata / "METADATA").write_text(project.read_text("METADATA") or "")
    for command in project.entry_points.select(group="console_scripts"):
        script = f'@"%~dp0python.exe" -P -m {command.module} %*\n'
        (CPYTHON / f"{command.name}.bat").write_text(script)
    shutil.copy(WINE_FIXES, SITE_PACKAGES / "sitecustomize.py")


def _create_prefix() -> None:
    """Create Wine's drive C: and registry, as Windows 10."""
    with server():
        _run("winecfg", "-v", "win10", quiet=True)
    # Rust's standard library, and so cbor2 and cryptography, takes random bytes from a DLL that
    # Wine 8 lacks. `SystemFunction036` (RtlGenRandom) has the same arguments.
    library = PREFIX / "drive_c" / "windows" / "system32" / "bcryptprimitives.dll"
    if not library.exists():
        exports = DIRECTORY / "bcryptprimitives.def"
        exports.write_text("EXPORTS\nProcessPrng = advapi32.SystemFunction036\n")
        _run("ld", "-m", "i386pep", "--shared", "--entry=0", "--output", library, exports)
