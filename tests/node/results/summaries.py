"""Invented results, in which each player's identity is derived from the name."""

from collections.abc import Mapping

from consensus.encoding import digest
from node.results.report import ID_CHARS, StandingsReport, build_report
from node.results.result_store import ResultStore
from node.results.summary import PlayerResult, Result, Status, Summary

GROUP = bytes(range(16))
BANK = 1_000_000


def key_of(name: str) -> bytes:
    return digest("test", name.encode())


def decide_best(store: ResultStore, table: str, *, counts: bool) -> None:
    """Confirm or reject the best stored result of a table."""
    best = store.best(key_of(table))
    assert best is not None
    store.decide(best.id.hex()[:ID_CHARS], counts=counts)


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
    continues: str = "",
    buy_ins: Mapping[str, int] | None = None,
) -> Result:
    """Return a result with a buy-in of 1,000 each by default. Its time is its height in seconds.

    A key of `nets` such as "Ann/phone" is another device of the person Ann.
    """
    bought_in = dict.fromkeys(nets, 1_000) | dict(buy_ins or {})
    players = tuple(
        PlayerResult(
            key_of(device), device.partition("/")[0], int(device in guests), 0,
            bought_in[device], bought_in[device] + net,
        )
        for device, net in nets.items()
    )  # fmt: skip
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
        continues=key_of(continues) if continues else b"",
    )
    return Result(summary, evidence)


def report_of(store: ResultStore, result: str = "") -> StandingsReport:
    return build_report(store.all(), None, result=result, labels=store.labels)


def nets_of(store: ResultStore) -> dict[str, int]:
    return {row.name: row.net for row in report_of(store).history.players}
