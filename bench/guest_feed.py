"""Measure the bytes that a remote guest receives from a node's event feed for each roll.

Eight computers play with bots, so every roll's proof has eight dealers. The feed passes through the
gateway's own encoding, compression and encryption. Its first event, which has the whole state, is
reported separately. Bots bet at the same time, so they cause fewer events than people do.
"""

import argparse
import json
import tempfile
from contextlib import aclosing
from functools import partial
from pathlib import Path

import trio

from node.app.demo_table import NAMES, DemoPlan, practice_table
from node.app.table_services import BotOptions, serve_table
from node.web.event_delta import EventEncoder
from node.web.feed import TableFeed
from node.web.guest_gateway import EVENT, GuestLink
from transport.noise_psk import AesCipher

PACE_SECONDS = 0.5
BOT = BotOptions("pass", pace_seconds=PACE_SECONDS)
"""Plays at the node whose feed is measured, which runs in this process."""
ROLL_BYTES_MAX = 4_000
"""The target."""


async def measure(root: Path, players: int, rolls: int) -> dict[str, float]:
    """Return the mean sizes in bytes, as the last player would receive them."""
    plan = DemoPlan(
        root=root,
        names=NAMES[:players],
        you=None,
        rolls=None,
        pace_seconds=PACE_SECONDS,
        rules=("betting_min_ms=500",),
    )
    cipher = AesCipher(bytes(32))
    link = GuestLink(b"", (cipher, cipher), b"", trio.lowlevel.ParkingLot())
    encoder = EventEncoder()
    sizes: list[tuple[int, int, int]] = []  # Settled rolls, bytes of JSON, bytes published.
    async with practice_table(plan) as node, trio.open_nursery() as nursery:
        nursery.start_soon(node.for_each_table, partial(serve_table, node, bot=BOT))
        feed = TableFeed(node)
        nursery.start_soon(feed.run)
        viewer, settled = bytes.fromhex((await node.at_table()).view().member_keys[-1]), 0
        async with aclosing(feed.events(viewer)) as events:
            async for event in events:
                await link.send(1, EVENT, encoder.encode(event))
                published = 0
                while link.has_output:
                    published += len(link.next_datagram())
                settled = json.loads(event or b"{}").get("view", {}).get("rolls", settled)
                sizes.append((settled, len(event), published))
                if settled > sizes[0][0] + rolls:
                    break
        nursery.cancel_scope.cancel()
    # Whole rounds only: from the event after one roll up to and including that of a later roll.
    start = next(index for index, size in enumerate(sizes) if size[0] > sizes[0][0])
    count, counted = settled - sizes[start][0], sizes[start + 1 :]
    return {
        "players": players,
        "rolls": count,
        "first_event_bytes": sizes[0][2],
        "records_per_roll": round(len(counted) / count, 1),
        "json_bytes_per_roll": sum(size[1] for size in counted) // count,
        "link_bytes_per_roll": sum(size[2] for size in counted) // count,
        "link_bytes_per_roll_max": ROLL_BYTES_MAX,
    }


def main() -> None:
    """Print the result as one JSON object."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--players", type=int, default=8)
    parser.add_argument("--rolls", type=int, default=30)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as root:
        print(json.dumps(trio.run(measure, Path(root), options.players, options.rolls)))


if __name__ == "__main__":
    main()
