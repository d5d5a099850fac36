"""Bit-rot test: a flipped bit in a node's files must be detected or have no effect.

After a flip, every read must return the same data as before, or fail with a message that identifies
the damaged file.
"""

import re
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path
from random import Random

from netsim.checkers.invariants import InvariantViolationError
from node.errors import OperatorError
from node.proofs.audit import audit_data_dir
from node.proofs.replay import MissingError, RefutedError
from node.recording.entries import Entry
from node.recording.ring_buffer import RING_DIR, Gap, read_entries, ring_files
from node.storage.config import find_table_dir
from node.storage.store import STORE_FILE, Store

DAMAGE_MESSAGE = re.compile(r"store\.db\b.*( is damaged|is not a BitCraps store|was written by)")
VERIFY_EVERY = 8
"""Of the detected store corruptions, one in this many is also checked with `bitcraps verify`.

That check is slow, because it executes every block.
"""


def flip_bits(root: Path, count: int, rng: Random) -> Counter[str]:
    """Flip `count` bits, one at a time, in the store and the recording of a stopped node.

    Returns:
        The numbers of detected and of harmless flips.

    Raises:
        InvariantViolationError: A read returned wrong data, or an error message did not identify
            the damage.
    """
    counts: Counter[str] = Counter()
    root = find_table_dir(root).root
    store, recording = root / STORE_FILE, ring_files(root / RING_DIR)
    stored = _read_store(root)
    for number in range(count):
        if number % 2:
            with _flip_random_bit(store, rng) as location:
                is_detected = _is_store_damage_detected(root, stored, location)
                if is_detected and counts["store"] % VERIFY_EVERY == 0:
                    _check_verify_reports_damage(root, location)
            counts["store"] += is_detected
        else:
            index = rng.randrange(len(recording))
            files = recording[index : index + 2]
            recorded = list(read_entries(files))
            with _flip_random_bit(files[0], rng) as location:
                is_detected = _is_gap_reported(files, recorded, location)
        counts["flips-detected" if is_detected else "flips-harmless"] += 1
    del counts["store"]
    return counts


@contextmanager
def _flip_random_bit(path: Path, rng: Random) -> Iterator[str]:
    """Flip a random bit of a file while the context is active; yield the bit's location."""
    offset, bit = rng.randrange(path.stat().st_size), rng.randrange(8)

    def flip() -> None:
        with path.open("r+b") as file:
            file.seek(offset)
            (byte,) = file.read(1)
            file.seek(offset)
            file.write(bytes((byte ^ 1 << bit,)))

    flip()
    try:
        yield f"bit {bit} of byte {offset} of {path.name}"
    finally:
        flip()


def _read_store(root: Path) -> list[object]:
    """Return the result of each read that a node makes from its store, or its error message."""
    try:
        with closing(Store(root)) as store:
            reads: list[Callable[[], object]] = [
                store.load, store.snapshot, store.newest_vote, lambda: list(store.rolls()),
            ]  # fmt: skip
            heights = range(1, store.final_height() + 1)
            reads += [partial(store.final, height) for height in heights]
            return [_try_read(read) for read in (store.check, *reads)]
    except OperatorError as error:
        return [str(error)]


def _try_read(read: Callable[[], object]) -> object:
    try:
        return read()
    except OperatorError as error:
        return str(error)


def _is_store_damage_detected(root: Path, before: Sequence[object], location: str) -> bool:
    """Return True if reading the store detects the flipped bit.

    Raises:
        InvariantViolationError: A read returned wrong data, or failed with an unclear message.
    """
    after = _read_store(root)
    errors = [result for result in after if isinstance(result, str)]
    if len(after) == len(before):
        for old, new in zip(before, after, strict=True):
            if new != old and not isinstance(new, str):
                raise InvariantViolationError(
                    f"bit-rot: {location}: read {new!r:.300} instead of {old!r:.300}"
                )
    elif len(after) > 1:
        raise InvariantViolationError(
            f"bit-rot: {location}: {len(after)} read results instead of {len(before)}"
        )
    for message in errors:
        if not DAMAGE_MESSAGE.search(message):
            raise InvariantViolationError(
                f"bit-rot: {location}: the error does not identify the damage: {message}"
            )
    return bool(errors)


def _check_verify_reports_damage(root: Path, location: str) -> None:
    try:
        audit_data_dir(root, None)
    except (MissingError, RefutedError) as error:
        if not DAMAGE_MESSAGE.search(str(error)):
            raise InvariantViolationError(
                f"bit-rot: {location}: verify does not identify the damage: {error}"
            ) from None
    else:
        raise InvariantViolationError(f"bit-rot: {location}: verify did not detect the damage")


def _is_gap_reported(files: Sequence[Path], before: Sequence[Entry | Gap], location: str) -> bool:
    """Return True if reading the recording detects the flipped bit and reports a gap.

    Raises:
        InvariantViolationError: An entry changed, or disappeared without a reported gap.
    """
    after = list(read_entries(files))
    if after == before:
        return False
    remaining = iter(before)
    if not all(entry in remaining for entry in after if not isinstance(entry, Gap)):
        raise InvariantViolationError(
            f"bit-rot: {location}: the recording contains altered entries"
        )
    if all(entry in before for entry in after if isinstance(entry, Gap)):
        raise InvariantViolationError(
            f"bit-rot: {location}: entries are missing, but no gap is reported"
        )
    return True
