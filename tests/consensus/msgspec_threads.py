"""A script in which a second thread decodes a type while the first one is still analyzing it.

msgspec 0.22 caches the description of a type before it is complete, and the second thread then
crashes the process.
"""

import threading

from consensus.encoding import Record, decode_as, encode

DATA = encode([[1]])
decoded: list[object] = []


def decode() -> None:
    decoded.append(decode_as(DATA, Outer))


second_thread = threading.Thread(target=decode)


def run_second_thread() -> type[int]:
    """Force the thread switch that would otherwise happen only by chance."""
    if second_thread.ident is None:
        second_thread.start()
        second_thread.join()
    return int


class Inner(Record, frozen=True):
    # msgspec evaluates a quoted annotation on first use, and any other when it creates the class.
    value: "run_second_thread()"  # type: ignore[valid-type]  # noqa: UP037


class Outer(Record, frozen=True):
    inner: Inner


if __name__ == "__main__":
    decode()
    assert decoded == [Outer(Inner(1))] * 2
