"""Fixtures that run each scenario on each image."""

import re
import shutil
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from functools import partial
from typing import TYPE_CHECKING, TypeAlias

import pytest

from tests.bluetooth_lab.images import DIRECTORY, IMAGES

if TYPE_CHECKING:  # Every test run loads this file, also where dbus-fast is not installed.
    from tests.bluetooth_lab.room import Room

OpenRoom: TypeAlias = Callable[[int], AbstractAsyncContextManager["Room"]]


@pytest.fixture(params=IMAGES, ids=lambda image: f"bluez-{image.bluez}")
def open_room(request: pytest.FixtureRequest) -> OpenRoom:
    """Opens a room with a number of computers. Its logs stay until the test runs again."""
    from tests.bluetooth_lab import room

    directory = DIRECTORY / "logs" / re.sub(r"[^\w.]+", "-", request.node.name).strip("-")
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    return partial(room.open_room, request.param, directory)
