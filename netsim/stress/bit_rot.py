"""Bits that flip in what a node has left on its disk: found and named, or without effect.

What is read then is what was read before, or it is refused by a sentence that says what is damaged.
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
from node.proofs.audit import audit_folder
from node.proofs.replay import MissingError, RefutedError
from node.recording.entries import Entry
from node.recording.ring_buffer import RING_FOLDER, Gap, read_entries, ring_files
from node.storage.store import STORE_FILE, Store

NAMED = re.compile(r"store\.db\b.*( is damaged|is not a store|was written by)")
AUDITED = 8
"""One in so many damaged stores is put to `bitcraps verify`, which executes every block."""


def flip_bits(root: Path, count: int, rng: Random) -> Counter[str]:
    """Flip so many bits, one at a time, in store and recording of a node that was stopped.

    Returns how many were found and how many had no effect.

    Raises:
        InvariantViolationError: Something else was read than before, or nobody says what is damaged.
    """
    found: Counter[str] = Counter()
    store, recording = root / STORE_FILE, ring_files(root / RING_FOLDER)
    stored = _stored(root)
    for number in range(count):
        if number % 2:
            with _flipped(store, rng) as where:
                is_found = _is_store_refused(root, stored, where)
                if is_found and found["store"] % AUDITED == 0:
                    _see_verify_names_it(root, where)
            found["store"] += is_found
        else:
            at = rng.randrange(len(recording))
            files = recording[at : at + 2]
            recorded = list(read_entries(files))
            with _flipped(files[0], rng) as where:
                is_found = _is_gap_told(files, recorded, where)
        found["found" if is_found else "harmless"] += 1
    del found["store"]
    return found


@contextmanager
def _flipped(path: Path, rng: Random) -> Iterator[str]:
    """Flip a bit for a while; yield where."""
    at, bit = rng.randrange(path.stat().st_size), rng.randrange(8)

    def flip() -> None:
        with path.open("r+b") as file:
            file.seek(at)
            (byte,) = file.read(1)
            file.seek(at)
            file.write(bytes((byte ^ 1 << bit,)))

    flip()
    try:
        yield f"bit {bit} of byte {at} of {path.name}"
    finally:
        flip()


def _stored(root: Path) -> list[object]:
    """Return all that a node serves from its store; a sentence stands for what it refuses."""
    try:
        with closing(Store(root)) as store:
            reads: list[Callable[[], object]] = [
                store.load, store.snapshot, store.newest_vote, lambda: list(store.rolls()),
            ]  # fmt: skip
            heights = range(1, store.final_height() + 1)
            reads += [partial(store.final, height) for height in heights]
            return [_answer(read) for read in (store.check, *reads)]
    except OperatorError as error:
        return [str(error)]


def _answer(read: Callable[[], object]) -> object:
    try:
        return read()
    except OperatorError as error:
        return str(error)


def _is_store_refused(root: Path, before: Sequence[object], where: str) -> bool:
    """Say whether the damage was found; raises `InvariantViolationError` if anything wrong is served."""
    now = _stored(root)
    refusals = [one for one in now if isinstance(one, str)]
    if len(now) == len(before):
        for old, new in zip(before, now, strict=True):
            if new != old and not isinstance(new, str):
                raise InvariantViolationError(
                    f"rot: {where}: {new!r:.300} is served for {old!r:.300}"
                )
    elif len(now) > 1:
        raise InvariantViolationError(f"rot: {where}: {len(now)} answers, {len(before)} before")
    for sentence in refusals:
        if not NAMED.search(sentence):
            raise InvariantViolationError(
                f"rot: {where}: nobody knows what is meant by: {sentence}"
            )
    return bool(refusals)


def _see_verify_names_it(root: Path, where: str) -> None:
    try:
        audit_folder(root, None)
    except (MissingError, RefutedError) as error:
        if not NAMED.search(str(error)):
            raise InvariantViolationError(f"rot: {where}: verify says only: {error}") from None
    else:
        raise InvariantViolationError(f"rot: {where}: verify finds nothing")


def _is_gap_told(files: Sequence[Path], before: Sequence[Entry | Gap], where: str) -> bool:
    """Say whether the damage was found; raises `InvariantViolationError` if an entry is wrong, or gone silently."""
    now = list(read_entries(files))
    if now == before:
        return False
    rest = iter(before)
    if not all(entry in rest for entry in now if not isinstance(entry, Gap)):
        raise InvariantViolationError(f"rot: {where}: the recording has other entries than before")
    if all(one in before for one in now if isinstance(one, Gap)):
        raise InvariantViolationError(f"rot: {where}: entries are gone without a word")
    return True
