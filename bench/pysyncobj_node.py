"""Worker process that runs one PySyncObj node and its clients for `bench.commit`.

Operations are 100 bytes long, and each replica applies them in memory.
"""

import itertools
import logging
import queue
import threading
import time
from typing import Any

from pysyncobj import SyncObj, SyncObjConf, replicated

from bench.clients import Clients, Done
from bench.processes import read_line, send_reply

OPERATION_BYTES = 100


class CountingMachine(SyncObj):  # type: ignore[misc]  # the library has no types
    """Minimal replicated state machine that counts operations."""

    def __init__(self, me: str, others: list[str], conf: SyncObjConf) -> None:
        super().__init__(me, others, conf)
        self.applied = 0

    @replicated  # type: ignore[untyped-decorator]
    def apply_operation(self, operation: bytes) -> int:
        """Apply one operation and return the number applied so far."""
        self.applied += len(operation) > 0
        return self.applied


def run_window(
    machine: CountingMachine, tick_s: float, clients: Clients[bytes], warm_s: float, seconds: float
) -> object:
    """Run the node and its clients for one measurement window and return the results."""
    start_ns = time.perf_counter_ns() + int(warm_s * 1e9)
    end_ns = start_ns + int(seconds * 1e9)
    clients.start((start_ns, end_ns))
    while time.perf_counter_ns() < start_ns:
        machine.doTick(tick_s)
    cpu_s = time.process_time()
    while time.perf_counter_ns() < end_ns:
        machine.doTick(tick_s)
    cpu_s = time.process_time() - cpu_s
    clients.stop()
    return {**clients.results(), "cpu_s": cpu_s}


def main() -> None:
    """Execute phases until input ends. The node also ticks between phases, to serve its peers."""
    # Without batching, PySyncObj warns about each entry that it resends. Keep that logging out of
    # the measurement.
    logging.basicConfig(level=logging.ERROR, format="PySyncObj: %(message)s")
    config: dict[str, Any] = read_line()
    conf = SyncObjConf(autoTick=False, **config["options"])
    machine = CountingMachine(config["me"], config["others"], conf)
    tick_s = config["options"].get("autoTickPeriod", conf.autoTickPeriod)
    payload = bytes(OPERATION_BYTES)

    def submit(operation: bytes, done: Done) -> None:
        machine.apply_operation(operation, callback=lambda _result, error: done(error == 0))

    phases: queue.SimpleQueue[Any] = queue.SimpleQueue()
    threading.Thread(target=read_phases, args=(phases,), daemon=True).start()
    while True:
        machine.doTick(tick_s)
        if phases.empty():
            continue
        phase = phases.get()
        if phase is None:
            break
        if phase["phase"] == "ready":
            while not machine.isReady():
                machine.doTick(tick_s)
            send_reply("ready")
        else:
            clients = Clients(submit, [itertools.repeat(payload)] * config["clients"])
            send_reply(run_window(machine, tick_s, clients, phase["warm_s"], phase["seconds"]))
    machine.destroy()


def read_phases(phases: "queue.SimpleQueue[Any]") -> None:
    """Put each phase from the parent process on the queue, then None at end of input."""
    while phase := read_line():
        phases.put(phase)
    phases.put(None)


if __name__ == "__main__":
    main()
