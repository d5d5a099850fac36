"""Run a command under the restrictions of the server's systemd unit, and a few more.

Usage, as root of a mount namespace: `python -m tests.node.cli.confine COMMAND...`. The command has
no capabilities, no entry in /etc/passwd, no /sys and no machine id. It can write only to `DATA`,
and to /tmp if both the unit and the container provide it. The container's restrictions are a subset
of these.
"""

import ctypes
import errno
import os
import re
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

UNIT = Path(__file__).parents[3] / "docs/server/bitcraps.service"
DATA = "/var/lib/bitcraps"
USER_ID = 10001
_NEW_MOUNTS, _NEW_USERS = 0x2_0000, 0x1000_0000  # unshare(2)
_MOUNT_SETATTR, _RECURSIVE, _READ_ONLY = 442, 0x8000, 1  # mount_setattr(2)
_ALLOW, _FAIL = 0x7FFF_0000, 0x5_0000  # seccomp_rule_add(3)
_EQUALS, _MASKED_EQUALS = 4, 7
_WRITE, _EXECUTE = 2, 4  # mmap(2)
_FAMILIES = 46  # AF_MAX


class _Comparison(ctypes.Structure):
    _fields_ = (
        ("argument", ctypes.c_uint), ("operator", ctypes.c_int),
        ("first", ctypes.c_uint64), ("second", ctypes.c_uint64),
    )  # fmt: skip


def unit_values(key: str) -> list[str]:
    """Return the value of each line of the unit that sets `key`."""
    return re.findall(f"(?m)^{key}=(.*)$", UNIT.read_text("utf-8"))


def _system_calls(group: str) -> Iterator[str]:
    listing = subprocess.check_output(["systemd-analyze", "syscall-filter", group], text=True)
    for name in re.findall(r"(?m)^ +([@\w-]+)$", listing):
        yield from _system_calls(name) if name.startswith("@") else (name,)


def _writable_folders() -> list[str]:
    compose = UNIT.with_name("compose.yaml").read_text("utf-8")
    has_tmp = unit_values("PrivateTmp") == ["yes"] and re.search(r"(?m)^ +tmpfs: \[/tmp]", compose)
    return [DATA, "/tmp"] if has_tmp else [DATA]


def _restrict_files() -> None:
    libc = ctypes.CDLL(None)
    assert libc.unshare(_NEW_MOUNTS) == 0
    subprocess.run(["mount", "--make-rprivate", "/"], check=True)
    for folder in (writable := _writable_folders()):
        subprocess.run(["mount", "--rbind", folder, folder], check=True)
    subprocess.run(["mount", "-t", "proc", "-o", "subset=pid", "proc", "/proc"], check=True)
    subprocess.run(["mount", "-t", "tmpfs", "tmpfs", "/sys"], check=True)
    if Path("/etc/machine-id").exists():
        subprocess.run(["mount", "--bind", os.devnull, "/etc/machine-id"], check=True)
    lock, unlock = (_READ_ONLY, 0), (0, _READ_ONLY)
    unlocked = ((folder, 0, unlock) for folder in (*writable, "/proc"))
    for path, flags, change in ("/", _RECURSIVE, lock), *unlocked:
        attributes = (ctypes.c_uint64 * 4)(*change)
        size = ctypes.c_size_t(ctypes.sizeof(attributes))
        assert libc.syscall(_MOUNT_SETATTR, -1, path.encode(), flags, attributes, size) == 0
    assert libc.unshare(_NEW_USERS) == 0
    Path("/proc/self/setgroups").write_text("deny")
    for name in "uid_map", "gid_map":
        Path("/proc/self", name).write_text(f"{USER_ID} 0 1")


def _restrict_system_calls(allowed: set[str]) -> None:
    seccomp = ctypes.CDLL("libseccomp.so.2")
    seccomp.seccomp_init.restype = ctypes.c_void_p

    def load(default: int, rules: list[tuple[int, str, tuple[int, ...]]]) -> None:
        context = ctypes.c_void_p(seccomp.seccomp_init(default))
        for action, name, test in rules:
            if (number := seccomp.seccomp_syscall_resolve_name(name.encode())) >= 0:
                comparison = ctypes.byref(_Comparison(*test))
                add = seccomp.seccomp_rule_add_array
                assert add(context, action, number, bool(test), comparison) == 0
        assert seccomp.seccomp_load(context) == 0

    families = {getattr(socket, name) for name in unit_values("RestrictAddressFamilies")[0].split()}
    execute, both = _EXECUTE, _EXECUTE | _WRITE
    load(_ALLOW, [
        (_FAIL | errno.EPERM, "mmap", (2, _MASKED_EQUALS, both, both)),
        (_FAIL | errno.EPERM, "mprotect", (2, _MASKED_EQUALS, execute, execute)),
        *(
            (_FAIL | errno.EAFNOSUPPORT, "socket", (0, _EQUALS, family))
            for family in range(_FAMILIES) if family not in families
        ),
    ])  # fmt: skip
    load(_FAIL | errno.EPERM, [(_ALLOW, name, ()) for name in allowed])


if __name__ == "__main__":
    wanted, unwanted = unit_values("SystemCallFilter")
    calls = {*_system_calls(wanted)} - {*_system_calls(unwanted.removeprefix("~"))}
    _restrict_files()
    _restrict_system_calls(calls)
    os.execvp(sys.argv[1], sys.argv[1:])
