"""Install or update conda-forge's Python in the directory that the argument names.

It needs the package py-rattler, and runs on any Python that Debian has.
"""

import asyncio
import os
import sys

import rattler

VERSION = "3.15"


async def install(directory: str) -> None:
    """Install the latest release of `VERSION`, with its libraries."""
    system = rattler.VirtualPackage.detect()
    packages = await rattler.solve(["conda-forge"], [f"python={VERSION}"], virtual_packages=system)
    await rattler.install(packages, directory)


if __name__ == "__main__":
    asyncio.run(install(sys.argv[1]))
    os._exit(0)  # A thread of py-rattler can abort the process while Python shuts down.
