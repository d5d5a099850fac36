"""Subprocess that appends numbered batches of records to a store until it is killed.

It prints the number of each batch once the batch is durable. Batch n holds the vote of view n and
action n. Every fifth batch also finalizes a block.
"""

import sys
from pathlib import Path

from consensus.encoding import encode
from consensus.protocol.effects import ActionLogged, BlockLogged, FinalLogged, LogRecord, VoteLogged
from consensus.protocol.messages import Body, Header, block_hash
from node.errors import OperatorError
from node.storage.store import NodeStore

CHAIN_ID = bytes(range(32))
OWNER = b"owner 02"
FINAL_EVERY = 5


def block_at(height: int, view: int, actions: tuple[bytes, ...] = ()) -> BlockLogged:
    """Return a block whose hash is unique to its height and view."""
    zeros = bytes(32)
    header = encode(
        Header(1, CHAIN_ID, 0, view, height, height, 0, zeros, 0, 0, zeros, zeros, zeros)
    )
    body = encode(Body(b"", (), (), actions))
    return BlockLogged(hash=block_hash(header), height=height, view=view, header=header, body=body)


def make_batch(n: int) -> list[LogRecord]:
    """Return the records of batch `n`."""
    vote = VoteLogged(kind=1, epoch=0, view=n, digest=bytes(32), envelope=b"v%d" % n)
    records: list[LogRecord] = [vote, ActionLogged(seq=n, envelope=b"a%d" % n)]
    if n % FINAL_EVERY == 0:
        block = block_at(n // FINAL_EVERY, n, (b"a%d" % n,))
        records += [
            block,
            FinalLogged(height=block.height, view=n, hash=block.hash, certificate=b""),
        ]
    return records


def main() -> None:
    """Append batches, starting at the number in argv[2], and print each number once durable."""
    data_dir, first = Path(sys.argv[1]), int(sys.argv[2])
    journal = NodeStore(data_dir, CHAIN_ID, OWNER)
    n = first
    while True:
        try:
            journal.append(make_batch(n))
        except OperatorError as error:
            print(error, flush=True)
            return
        print(n, flush=True)
        n += 1


if __name__ == "__main__":
    main()
