"""The pytest plugin with which `make hunt` runs as many tests as fit into its time."""

import time
from itertools import zip_longest
from random import Random

import pytest


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--deadline", type=float, help="start no test after this monotonic time")


@pytest.hookimpl(tryfirst=True)
def pytest_runtestloop(session: pytest.Session) -> bool:
    """Run at least one test, and go on until the deadline or a failure.

    The first test is a random one, so that short runs do not all try the same tests.
    """
    start = Random().randrange(len(session.items) or 1)
    items = session.items[start:] + session.items[:start]
    for item, next_item in zip_longest(items, items[1:]):
        item.ihook.pytest_runtest_protocol(item=item, nextitem=next_item)
        if session.testsfailed or time.monotonic() > session.config.getoption("--deadline"):
            break
    return True
