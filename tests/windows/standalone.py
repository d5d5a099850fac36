"""The standalone files for Linux and Windows. Only `make test-dist` runs these tests, on Linux.

The Linux file runs in a root directory that has no Python and no other program. The Windows file
runs under Wine, whose drive C: has no Python either.
"""

import fnmatch
import json
import re
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.request import Request, urlopen

import psutil
import pytest
from playwright.sync_api import expect

from node.cli.options import DATA_VARIABLE
from node.web.static_files import read_static_files
from tests.harness.hangs import TIMEOUT_MS, TIMEOUT_SECONDS
from tests.harness.ports import free_ports
from tests.harness.servers import Server
from tests.node.processes import ROOT, Process, wait_until
from tests.node.web.conftest import Visit, play_one_roll, visit  # noqa: F401  (a fixture)
from tests.windows import wine
from tests.windows.mixed_table import ROLLS_PER_STAGE, RULES, Computer, System

LINUX_FILE = ROOT / "dist" / "bitcraps-linux-x86_64"
WINDOWS_FILE = wine.STANDALONE_DIRECTORY / "bitcraps-windows-x86_64.exe"
SYSTEM_LIBRARIES = (
    "libc.so.6", "libm.so.6", "libdl.so.2", "libpthread.so.0", "librt.so.1", "libutil.so.1",
    "libz.so.1",
)  # fmt: skip
"""All that the Linux file may need: the parts of the C library, and zlib to unpack itself."""
LIBRARY_DIRECTORY, LOADER = Path("/lib/x86_64-linux-gnu"), Path("/lib64/ld-linux-x86-64.so.2")
ENTER_ROOT = """
    root=$1 shared=$2; shift 2
    for directory in /proc /dev "$shared"; do mount --rbind "$directory" "$root$directory"; done
    exec chroot "$root" /bitcraps "$@"
"""
"""Runs in a mount namespace of its own, so that the mounts end with the process."""
NAMES = ("linux", "windows")
CHECK_SECONDS = 0.1
"""How long the file may overlook a deletion. `keep_copy.py` can be imported only inside it."""

Commands = dict[str, tuple[str, ...]]


@pytest.fixture(scope="module", autouse=True)
def _wine_server() -> Iterator[None]:
    """Run Wine's server in the private network that the session has entered."""
    with wine.server():
        yield


@pytest.fixture
def commands(tmp_path: Path, tmp_path_factory: pytest.TempPathFactory) -> Commands:
    """The command that starts each system's file. Both can use the files in `tmp_path`."""
    root = tmp_path_factory.mktemp("root")
    for directory in ("/proc", "/dev", "/tmp", tmp_path, LIBRARY_DIRECTORY, LOADER.parent):
        Path(f"{root}{directory}").mkdir(parents=True, exist_ok=True)
    for library in (LOADER, *(LIBRARY_DIRECTORY / name for name in SYSTEM_LIBRARIES)):
        shutil.copy(library, f"{root}{library}")
    shutil.copy(LINUX_FILE, root / "bitcraps")
    linux = ("unshare", "--mount", "sh", "-ec", ENTER_ROOT, "sh", str(root), str(tmp_path))
    return {"linux": linux, "windows": ("wine", str(WINDOWS_FILE))}


@pytest.fixture
def systems(commands: Commands) -> dict[str, System]:
    """The files as stand-ins for Python. They accept `-P -m node`, as they must for their bots."""
    return {
        "linux": System(commands["linux"], str),
        "windows": System(commands["windows"], wine.windows_path),
    }


@contextmanager
def double_click(command: tuple[str, ...], **variables: str) -> Iterator[tuple[Process, str]]:
    """Start a file without arguments or a terminal, and yield its process and its link."""
    with Process(
        list(command), env=wine.environment() | variables, encoding="utf-8",
        stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
    ) as app:  # fmt: skip
        output = ""
        while not (link := re.search(r"http://\S+", output)):
            assert app.stdout is not None
            line = app.stdout.readline()
            assert line, output
            output += line
        try:
            yield app, link[0]
        finally:
            if app.poll() is None:  # Killing only the launcher would leave the app running.
                for child in psutil.Process(app.pid).children(recursive=True):
                    child.kill()


def assert_serves_page(base: str) -> None:
    """Compare the catalogs with the source code's, and the page, which has a hash of all files."""
    files = read_static_files()
    catalogs = fnmatch.filter(files, "texts/*.json")
    assert len(catalogs) > 1
    for name in (*catalogs, "index.html"):
        with urlopen(base + name, timeout=TIMEOUT_SECONDS) as response:
            assert response.read() == files[name], name


@pytest.mark.parametrize("name", NAMES)
def test_file_plays_a_practice_roll_serves_all_languages_and_quits(
    name: str,
    commands: Commands,
    visit: Visit,  # noqa: F811
    tmp_path: Path,
) -> None:
    data = tmp_path / "data"
    variables = {DATA_VARIABLE: wine.windows_path(data) if name == "windows" else str(data)}
    with double_click(commands[name], SSH_CONNECTION="no browser", **variables) as (app, link):
        page = visit(link)
        page.get_by_label("Your name").fill("Anna")
        page.get_by_role("button", name="Practice with bots").click()
        banner = page.get_by_role("banner")
        expect(banner).to_contain_text("Hand 1 of 5", timeout=TIMEOUT_MS)
        page.get_by_role("button", name="One roll").click()
        play_one_roll(link, page)
        page.close()
        base, _, token = link.partition("#")
        assert_serves_page(base)
        request = Request(f"{base}api/v1/app/quit", b"{}", {"Authorization": f"Bearer {token}"})
        urlopen(request, timeout=TIMEOUT_SECONDS).close()
        output, _ = app.communicate(timeout=TIMEOUT_SECONDS)
    assert app.returncode == 0, output
    assert "Traceback" not in output


@pytest.mark.parametrize(("host_name", "transport"), [("windows", "direct"), ("linux", "relay")])
def test_linux_and_windows_files_play_a_game_and_verify_each_other(
    host_name: str, transport: str, systems: dict[str, System], mosquitto: Server, tmp_path: Path
) -> None:
    assert mosquitto.url.startswith("wss://")
    names = sorted(NAMES, key=lambda name: name != host_name)
    host, joiner = computers = [
        Computer(systems[name], tmp_path / name, port, firewall=())
        for name, port in zip(names, free_ports(2), strict=True)
    ]
    only = ("--relay-only",) if transport == "relay" else ()
    try:
        host.launch("host", "--seats", 2, *RULES, *(only and ("--relay", mosquitto.url, *only)))
        joiner.launch("join", host.read(r"^bitcraps\d+:\S+$"), *only)
        for computer in computers:
            computer.read(": at the table")
            computer.wait_for_roll(ROLLS_PER_STAGE)
            assert computer.transports() in ([["broker"]] if only else [["tcp"], ["udp"]])
        for computer in computers:
            computer.stop()
    finally:
        for computer in computers:
            computer.stop(kill=True)
            print(f"--- {computer.data.name}\n{computer.output[-3000:]}")
    host.system.run("node", "verify", joiner.data)
    joiner.system.run("node", "verify", host.data)
    for log in tmp_path.rglob("node.log"):
        assert "Traceback" not in log.read_text("utf-8")


BUNDLED_LIBRARIES = {"libgcc_s.so.1"} | (
    set() if Path(sys.base_prefix, "lib/libssl.so.3").exists() else {"libssl.so.3"}
)
"""What the Linux file takes from the system. Some builds of Python bring their own OpenSSL."""


@pytest.mark.parametrize(
    ("name", "parts"),
    [("linux", {"dbus-fast", *BUNDLED_LIBRARIES}), ("windows", {"winrt-runtime"})],
)
def test_file_shows_its_commands_and_its_licenses(
    name: str, parts: set[str], systems: dict[str, System]
) -> None:
    assert re.search(r"--licenses.*\n(.*\n)* +doctor +\w", systems[name].run("node", "--help"))
    text = systems[name].run("node", "--licenses")
    titles = {title.replace("_", "-") for title in re.findall(r"(?m)^={80}\n(\S+).*\n={80}", text)}
    assert titles >= {"BitCraps", "Python", "pyinstaller", "trio", "zeroconf", "bleak"}
    assert titles >= {part.replace("_", "-") for part in parts}
    assert titles >= {"@noble/curves", "@noble/hashes", "wcwidth"}
    assert "GNU LESSER GENERAL PUBLIC LICENSE" in text


def test_linux_file_has_bluetooth_and_looks_for_the_adapter(
    systems: dict[str, System], tmp_path: Path
) -> None:
    arguments = ("host", "--bluetooth", "--nickname=Anna", "--data", tmp_path)
    with systems["linux"].start("-m", "node", *arguments) as host:
        output, _ = host.communicate(timeout=TIMEOUT_SECONDS)
    assert "the Bluetooth service does not respond" in output


def test_linux_file_reuses_the_replays_of_its_previous_start(
    systems: dict[str, System], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(cache := tmp_path / "cache"))
    linux, table = systems["linux"], tmp_path / "table"
    assert json.loads(
        linux.run("node", "demo", "--nodes=2", "--rolls=1", "--json", "--keep", table)
    )
    files = []
    for _ in range(2):
        linux.run("node", "log", "--replay", table)
        files.append(sorted(cache.glob("bitcraps/*")))
    assert files[0] == files[1] != []


@pytest.mark.process
def test_linux_file_opens_the_browser_with_the_users_own_library_path(tmp_path: Path) -> None:
    browser, report = tmp_path / "browser", tmp_path / "report"
    browser.write_text(f'#!/bin/sh\necho "$1 $LD_LIBRARY_PATH" > {report}\n')
    browser.chmod(0o700)
    variables = {"BROWSER": str(browser), "DISPLAY": ":0", "LD_LIBRARY_PATH": "/opt/libraries"}
    variables |= {DATA_VARIABLE: str(tmp_path / "data"), "TMPDIR": str(tmp_path)}
    with double_click((str(LINUX_FILE),), **variables) as (_, link):
        wait_until(lambda: report.exists() and report.read_text())
    assert report.read_text() == f"{link} /opt/libraries\n"


@pytest.mark.parametrize("deleted", ["_MEI*", "_MEI*/**/*.so*"])
def test_linux_file_can_be_moved_and_lose_its_unpacked_files_while_it_runs(
    visit: Visit,  # noqa: F811
    tmp_path: Path,
    deleted: str,
) -> None:
    file = Path(shutil.copy(LINUX_FILE, tmp_path))
    variables = {DATA_VARIABLE: str(tmp_path / "data"), "TMPDIR": str(tmp_path)}
    with double_click((str(file),), SSH_CONNECTION="no browser", **variables) as (app, link):
        file.rename(tmp_path / "moved")
        page = visit(link)
        page.get_by_label("Your name").fill("Anna")
        (program,) = psutil.Process(app.pid).children()
        program.suspend()  # Otherwise `rm` could find a directory refilled, and fail.
        subprocess.run(["rm", "-r", *tmp_path.glob(deleted)], check=True)
        time.sleep(CHECK_SECONDS)
        program.resume()
        page.get_by_role("button", name="Practice with bots").click()
        banner = page.get_by_role("banner")
        expect(banner).to_contain_text("Hand 1 of 5", timeout=TIMEOUT_MS)
        assert len(list(tmp_path.glob("_MEI*"))) == 1
        page.close()
        app.send_signal(signal.Signals["SIGHUP"])
        assert app.wait(TIMEOUT_SECONDS) == 0
    assert {path.name for path in tmp_path.iterdir()} == {"data", "moved"}
