"""Invented results, in which each player's identity is derived from the name."""

from collections.abc import Mapping

from consensus.encoding import digest
from node.group.summary import PlayerResult, Result, Status, Summary

GROUP = bytes(range(16))
BANK = 1_000_000


def key_of(name: str) -> bytes:
    return digest("test", name.encode())


def result_of(
    table: str,
    nets: Mapping[str, int],
    *,
    height: int = 1,
    on_hold: int = 0,
    founders: tuple[str, ...] | None = None,
    guests: tuple[str, ...] = (),
    group: bytes = GROUP,
    evidence: bytes = b"",
) -> Result:
    """Return a result with a buy-in of 1,000 each. Its time is its height in seconds."""
    players = tuple(
        PlayerResult(key_of(name), name, int(name in guests), 0, 1_000, 1_000 + net)
        for name, net in nets.items()
    )
    validators = tuple(map(key_of, nets if founders is None else founders))
    summary = Summary(
        group=group,
        chain_id=key_of(table),
        name=table,
        rules_version=3,
        height=height,
        time_ms=height * 1_000,
        status=Status.ROLL_PENDING if on_hold else Status.OPEN,
        founders=validators,
        validators=validators,
        bank_opening=BANK,
        bank_closing=BANK - sum(nets.values()) - on_hold,
        on_hold=on_hold,
        players=players,
    )
    return Result(summary, evidence)
