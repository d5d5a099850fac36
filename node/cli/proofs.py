"""`bitcraps verify` and `bitcraps prove`: what holds without trusting anybody, and for strangers.

Their exit codes are verdicts: 0 it holds, 1 it is refuted, 2 nothing can be said, 64 usage.
"""

import json
import re
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import click

from consensus.crypto.signing import PublicKey
from node.cli.lifecycle import UNUSABLE
from node.cli.options import data_option, table_of
from node.errors import OperatorError
from node.proofs.audit import Audited, audit_file, audit_folder, chain_of_store, terms_of
from node.proofs.bet_outcome import BetName
from node.proofs.prover import find_receipt, list_bets, prove_bet, prove_roll
from node.proofs.receipt import check_receipt, receipt_facts, receipt_text, when_text
from node.proofs.replay import MissingError, RefutedError, StoredChain
from node.proofs.verifier import Proved, ProvedBet
from node.runtime.inspection import open_store
from node.storage.config import DataDir
from node.storage.store import FinalBlock
from node.storage.table_file import rules_of

PROVED, REFUTED, UNKNOWN = 0, 1, 2
STANDARD_INPUT = Path("/dev/stdin")
SHOWN_BLOCKS = 2_000
"""To execute so many again takes a second or more."""


class VerdictUsageError(click.UsageError):
    """A usage error of a command whose exit code 2 means "cannot tell"."""

    exit_code = UNUSABLE


def _to_table_id(
    _context: click.Context, _parameter: click.Parameter, value: str | None
) -> bytes | None:
    if value is None:
        return None
    if not re.fullmatch(r"[0-9a-fA-F]{64}", value):
        raise click.BadParameter(f"a table id has 64 hexadecimal digits, not {value[:70]!r}")
    return bytes.fromhex(value)


def to_bet_id(
    _context: click.Context, _parameter: click.Parameter, value: str | None
) -> BetName | None:
    """Read the name of a bet, if there is one."""
    if value is None:
        return None
    found = re.fullmatch(r"([0-9]{1,15})\.([0-9]{1,5})(?:\.([0-9]{1,5}))?", value)
    if found is None:
        raise click.BadParameter(
            f"bets and operations are named like 12.0 (block, operation), not {value[:40]!r}"
        )
    return BetName(int(found[1]), int(found[2]), int(found[3]) if found[3] else None)


@click.command()
@click.argument("path", metavar="[FILE-OR-DIR]", required=False, type=click.Path(path_type=Path))
@data_option
@click.option(
    "--table",
    "table_id",
    callback=_to_table_id,
    metavar="ID",
    help="Accept only what is about this table.",
)
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object.")
def verify(path: Path | None, folder: DataDir, *, table_id: bytes | None, as_json: bool) -> int:
    """Check a proof or the folder of any node.

    It needs no network, and no trust but in the table's id: compare it. A proof may come through a pipe, as
    `-`. In a folder, by default this node's own, every block is executed again from the first one.
    Exit code 0: proved, 1: refuted, 2: cannot tell.
    """
    target = folder.root if path is None else STANDARD_INPUT if str(path) == "-" else path

    def check() -> dict[str, object]:
        if target.is_dir():
            facts = _facts_of_folder(audit_folder(target, table_id, _watched))
        else:
            facts = _facts_of_proof(audit_file(target, table_id))
        if table_id is None and target != folder.root:
            with suppress(OperatorError):  # there is no table, or none of this version
                facts["is_own_table"] = facts["table_id"] == table_of(folder).chain_id.hex()
        return facts

    code, facts = _judge(check)
    if as_json:
        click.echo(json.dumps(facts))
    elif code == PROVED:
        click.echo(_text(facts))
    else:
        click.echo(f"{facts['verdict']}: {facts['why']}", err=True)
    return code


@click.command()
@data_option
@click.option(
    "--bet",
    callback=to_bet_id,
    metavar="HEIGHT.INDEX",
    help="The bet that this operation of a block placed (see --list).",
)
@click.option("--roll", type=click.IntRange(min=1), metavar="N", help="Roll N of a game.")
@click.option(
    "--session",
    type=click.IntRange(min=0),
    metavar="SERIAL",
    help="With --roll: the game it belongs to, if not the newest one.",
)
@click.option("--list", "lists", is_flag=True, help="List the bets that can be named.")
def prove(
    folder: DataDir,
    *,
    bet: BetName | None,
    roll: int | None,
    session: int | None,
    lists: bool,
) -> int:
    """Write a proof of one bet or roll, for `verify` anywhere.

    It goes to standard output. It is made from this node's own blocks, which are checked and executed again for it.
    """
    if (bet is not None) + (roll is not None) + lists != 1:
        raise VerdictUsageError("name what to prove: --bet HEIGHT.INDEX (see --list) or --roll N")
    if session is not None and roll is None:
        raise VerdictUsageError("--session belongs to --roll")

    def make() -> dict[str, object]:
        table = table_of(folder)
        terms = terms_of(table)
        with open_store(folder) as store, _watched(chain_of_store(store)) as chain:
            if lists:
                rules = rules_of(table)
                lines = (
                    f"{one.name.text}\t{one.player}\t{rules.bet_name(one.key)} {one.amount}\n"
                    for one in list_bets(table, terms, chain)
                )
                return {"output": "".join(lines).encode()}
            if bet is not None:
                return {"output": prove_bet(table, terms, chain, bet)}
            assert roll is not None, "one of both is named"
            return {"output": prove_roll(table, terms, chain, roll, session)}

    code, facts = _judge(make)
    if code != PROVED:
        click.echo(f"bitcraps: {facts['why']}", err=True)
        return code
    output = facts["output"]
    assert isinstance(output, bytes), "a proof is bytes"
    sys.stdout.buffer.write(output)
    sys.stdout.buffer.flush()
    return PROVED


@click.command()
@click.argument("operation", metavar="HEIGHT.INDEX", callback=to_bet_id)
@data_option
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object.")
def receipt(operation: BetName, folder: DataDir, *, as_json: bool) -> int:
    """Show what became of one operation, with its proof.

    That is the path to the receipts root of its block. Operations count from 0 in their block. The chain up to it is executed again for this.
    """

    def make() -> dict[str, object]:
        table = table_of(folder)
        terms = terms_of(table)
        with open_store(folder) as store, _watched(chain_of_store(store)) as chain:
            trusted, part, member = find_receipt(
                table, terms, chain, operation.height, operation.index
            )
        found = check_receipt(part, trusted, PublicKey(member.identity), terms.verify)
        rules = rules_of(table)
        if as_json:
            return receipt_facts(found, member.nickname, part, rules)
        return {"text": receipt_text(found, member.nickname, part, rules)}

    code, facts = _judge(make)
    if as_json:
        click.echo(json.dumps(facts))
    elif code == PROVED:
        click.echo(facts["text"])
    else:
        click.echo(f"bitcraps: {facts['why']}", err=True)
    return code


@contextmanager
def _watched(chain: StoredChain) -> Iterator[StoredChain]:
    """Yield a chain that shows at a terminal how far it was read, if it is a long one."""
    is_shown = sys.stderr.isatty() and chain.newest >= SHOWN_BLOCKS
    with click.progressbar(
        length=chain.newest, label="blocks", update_min_steps=100,
        file=sys.stderr, hidden=not is_shown,
    ) as bar:  # fmt: skip
        read = 0

        def final(height: int) -> FinalBlock | None:
            nonlocal read
            if height > read:
                bar.update(height - read)
                read = height
            return chain.final(height)

        yield replace(chain, final=final)


def _judge(check: Callable[[], dict[str, object]]) -> tuple[int, dict[str, object]]:
    """Return the exit code and what was found, or why nothing was."""
    try:
        return PROVED, {"verdict": "proved", **check()}
    except RefutedError as error:
        return REFUTED, {"verdict": "refuted", "why": str(error)}
    except (MissingError, OperatorError) as error:
        return UNKNOWN, {"verdict": "cannot tell", "why": str(error)}


def _facts_of_folder(found: Audited) -> dict[str, object]:
    return {
        "table": found.table.descriptor.name,
        "table_id": found.table.chain_id.hex(),
        "blocks": found.blocks,
        "epochs": found.epochs,
        "actions": found.actions,
        "rolls": found.rolls,
        "payouts": found.payouts,
        "chips": found.chips,
        "signatures": found.signatures,
        "convictions": [
            {"height": one.height, "name": one.name, "offence": one.offence}
            for one in found.convictions
        ],
    }


def _facts_of_proof(found: Proved) -> dict[str, object]:
    facts: dict[str, object] = {
        "table": found.table.descriptor.name,
        "table_id": found.table.chain_id.hex(),
        "epochs": found.epochs,
        "rolls": [
            {
                "number": roll.result.number,
                "height": roll.height,
                "time_ms": found.times_ms[roll.height],
                "dice": list(roll.result.dice),
                "payouts": len(roll.result.bets),
                "failure": roll.result.failure,
            }
            for roll in found.rolls
        ],
    }
    if found.rolls:
        facts["game"] = found.rolls[-1].result.serial
    if found.bet is not None:
        facts["bet"] = _facts_of_bet(found, found.bet)
    return facts


def _facts_of_bet(found: Proved, bet: ProvedBet) -> dict[str, object]:
    return {
        "player": bet.player,
        "bet": found.rules.bet_name(bet.key),
        "amount": bet.amount,
        "height": bet.name.height,
        "time_ms": found.times_ms[bet.name.height],
        "name": bet.name.text,
        "stake": bet.stake,
        "won": bet.chips,
        "end_height": bet.end,
        "end_time_ms": found.times_ms[bet.end],
        "came_down": bet.is_down,
    }


def _convictions(facts: dict[str, object]) -> list[dict[str, object]]:
    found = facts["convictions"]
    assert isinstance(found, list), "convictions are a list"
    return found


def _text(facts: dict[str, object]) -> str:
    lines = [f"proved  about table {facts['table']} ({facts['table_id']})"]
    if facts.get("is_own_table") is False:
        lines.append(
            "beware  this is another table than yours: anybody can make one up, with any names"
        )
    match facts:
        case {"blocks": blocks}:
            lines += [
                f"blocks  {blocks:,} executed again, in {_epochs(facts['epochs'])}; all are final",
                f"signed  {facts['signatures']:,} signatures; {facts['actions']:,} actions",
                f"rolls   {facts['rolls']:,} with dice and {facts['payouts']:,} pays worked out anew",
                f"chips   {facts['chips']:,}, as many as were minted, after every block",
                *(
                    f"cheat   {one['name']} {one['offence']}: proven in block {one['height']:,}"
                    for one in _convictions(facts)
                ),
            ]
        case {"rolls": list(rolls)}:
            lines += [f"roll    {_roll_text(roll, facts['game'])}" for roll in rolls]
        case _:
            pass
    match facts:
        case {"bet": dict(bet)}:
            lines.append(f"bet     {_bet_text(bet)}")
        case _:
            pass
    return "\n".join(lines)


def _roll_text(roll: dict[str, Any], game: object) -> str:
    """Say what fell, or that the game failed and nobody won or lost."""
    name, when = f"{roll['number']} of game {game}", when_text(roll["height"], roll["time_ms"])
    if roll["failure"]:
        return f"{name} was called off {when}: the game's rules failed, and all its bets went back"
    dice, pays = " ".join(map(str, roll["dice"])), roll["payouts"]
    return f"{name} is {dice}, {when}; {pays} pays worked out anew"


def _bet_text(bet: dict[str, Any]) -> str:
    """Say whose bet it was, and how and when it ended."""
    won, stake, end = bet["won"], bet["stake"], when_text(bet["end_height"], bet["end_time_ms"])
    when = when_text(bet["height"], bet["time_ms"])
    made = f"{bet['player']} bet {bet['bet']} {bet['amount']:,} {when}"
    if bet["came_down"]:
        return f"{made}; it came down {end}, before a roll decided it"
    became = f"won {won:,}" if won > 0 else f"lost {-won:,}" if won else "came back"
    lay = "" if stake == bet["amount"] else f"with {stake:,} chips on it by then, "
    return f"{made}; {lay}it {became} {end}"


def _epochs(count: object) -> str:
    return "1 epoch" if count == 1 else f"{count:,} epochs"
