"""Give a test process a network of its own, whose ports and multicast no other process shares."""

import ctypes
import subprocess
import sys

from tests.programs import is_available

CLONE_NEWNET = 0x4000_0000
"""The flag of unshare(2) for a new network namespace."""
SETUP = """
link set lo up
link add lan0 type veth peer name switch0
link set lan0 addrgenmode none
link set switch0 addrgenmode none
address add 192.168.77.2/24 broadcast + dev lan0
link set lan0 up
link set switch0 up
route add default dev lan0
"""
"""The commands for ip(8) that give the namespace a LAN without other computers."""


def enter_private_network() -> None:
    """Move this thread and its future children into a new network namespace, if that is allowed.

    It takes root on Linux. Otherwise, only `tests/harness/ports.py` keeps parallel tests apart.
    """
    is_supported = sys.platform == "linux" and is_available("namespaces")
    if is_supported and ctypes.CDLL(None).unshare(CLONE_NEWNET) == 0:
        subprocess.run(["ip", "-batch", "-"], input=SETUP.lstrip(), text=True, check=True)
