"""Worker processes end with their command, and their death is explained."""

import os
import time
from multiprocessing import active_children
from multiprocessing.connection import wait

import pytest

from node.errors import OperatorError
from node.workers import worker_pool
from tests.harness.hangs import TIMEOUT_SECONDS

pytestmark = pytest.mark.process


def test_interrupt_ends_a_busy_worker():
    def interrupt_work():
        with worker_pool(1) as pool:
            pid = pool.submit(os.getpid).result()
            workers.extend(each for each in active_children() if each.pid == pid)
            pool.submit(time.sleep, 3_600)
            raise KeyboardInterrupt

    workers = []
    with pytest.raises(KeyboardInterrupt):
        interrupt_work()
    (worker,) = workers
    assert wait([worker.sentinel], TIMEOUT_SECONDS)


def test_death_of_a_worker_is_an_error_for_the_user():
    with pytest.raises(OperatorError, match="a worker process was killed"), worker_pool(1) as pool:
        pool.submit(os._exit, 1).result()
