"""`bitcraps verify` and `prove`: create and check proofs that need no trusted node.

Exit codes: 0 proved, 1 refuted, 2 inconclusive, 64 usage error.
"""

import json
import re
import sys
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import click
import msgspec

from consensus.encoding import DecodeError
from node.cli.options import (
    WholeNumber,
    command_text,
    data_option,
    select_table,
    session_option,
    table_option,
)
from node.cli.partial_check import dice_to_dict, evidence_lines, evidence_to_dict
from node.cli.progress import ProgressLine
from node.errors import OperatorError, printable_line
from node.game.operations import Rebuy, SetPaused
from node.game.versions import KNOWN_RULES, release_of
from node.proofs.audit import (
    STANDARD_INPUT,
    AuditResult,
    audit_data_dir,
    audit_file,
    open_lineage,
)
from node.proofs.bet_outcome import BetId
from node.proofs.chain_evidence import ChainEvidence
from node.proofs.lineage import SignedMove
from node.proofs.prover import Prover
from node.proofs.receipt import operation_text, outcome_text, when_text
from node.proofs.replay import MissingError, RefutedError
from node.proofs.verifier import ProvedBet, VerifiedBundle
from node.proofs.without_rules import Evidence, PartlyCheckedError, missing_rules
from node.replica.genesis import Descriptor
from node.replica.membership import (
    Admit,
    EndGame,
    OpenHall,
    Remove,
    RemoveGuests,
    SetLocked,
    SetVote,
)
from node.results.inspection import open_store, roll_height
from node.storage.config import DataDir
from node.storage.files import atomic_file
from node.storage.table_file import Table, load_table, rules_of
from node.texts import join_names
from node.views.wording import plural, roll_text

EXIT_PROVED, EXIT_REFUTED, EXIT_INCONCLUSIVE = 0, 1, 2
LISTED_OPERATIONS = (
    Rebuy, SetPaused, Admit, Remove, RemoveGuests, SetLocked, OpenHall, EndGame, SetVote,
)  # fmt: skip
"""The operations that `--list-operations` shows. All others are too frequent to be listed."""


def _to_table_id(value: str) -> bytes:
    if not re.fullmatch(r"[0-9a-fA-F]{64}", value):
        raise click.BadParameter(f"a table id has 64 hexadecimal digits, not {value[:70]!r}")
    return bytes.fromhex(value)


def to_bet_id(value: str) -> BetId:
    """Parse a bet or operation id of the form `HEIGHT.INDEX[.PART]`, as a type for click."""
    match = re.fullmatch(r"([0-9]{1,15})\.([0-9]{1,5})(?:\.([0-9]{1,5}))?", value)
    if match is None:
        raise click.BadParameter(
            f"expected an id such as 12.0 (block height, operation index), not {value[:40]!r}"
        )
    return BetId(int(match[1]), int(match[2]), int(match[3]) if match[3] else None)


@click.command()
@click.argument("path", metavar="[FILE-OR-DIR]", required=False, type=click.Path(path_type=Path))
@data_option
@click.option(
    "--table",
    "table_id",
    type=_to_table_id,
    metavar="ID",
    help="Accept only a proof or directory for the table with this id.",
)
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object.")
def verify(path: Path | None, data_dir: DataDir, *, table_id: bytes | None, as_json: bool) -> int:
    """Verify a proof file, or the whole history in a data directory.

    Needs no network. The only thing to trust is the table id, so compare the one printed with your
    own. Use `-` to read a proof from standard input. For a data directory (by default your own),
    every block of its current table, or of the one given with --table, is re-executed, and so
    are the tables from which that game has moved.
    The last line says what this cannot show, such as that a sole computer's dice were fair.

    If this version lacks the table's rules, it checks the signatures, blocks and dice, but not the
    payouts. The result is then at best inconclusive.

    Exit code: 0 proved, 1 refuted, 2 inconclusive.
    """
    target = data_dir.root if path is None else path

    def check() -> dict[str, object]:
        if path is None and table_id is None:
            data_dir.require_current()
        try:
            if target != STANDARD_INPUT and target.is_dir():
                with ProgressLine() as line:
                    audit = audit_data_dir(target, table_id, partial(line.count, units="blocks"))
                result = _audit_to_dict(audit)
            else:
                result = _proof_to_dict(audit_file(target, table_id))
        except PartlyCheckedError as error:
            result = _partial_to_dict(error)
        own_ids = [chain_id.hex() for chain_id in data_dir.table_ids()]
        if table_id is None and target != data_dir.root and own_ids:
            result["is_own_table"] = result["table_id"] in own_ids
        return result

    code, result = _run_check(check)
    if as_json:
        click.echo(json.dumps(result))
    elif code == EXIT_PROVED:
        click.echo(_result_text(result))
    else:
        if "checked" in result:
            click.echo(_partial_text(result))
        click.echo(f"{result['verdict']}: {result['reason']}", err=True)
    return code


@click.command()
@data_option
@table_option
@click.option(
    "--bet",
    type=to_bet_id,
    metavar="HEIGHT.INDEX",
    help="Prove the bet with this id (see --list).",
)
@click.option(
    "--operation",
    type=to_bet_id,
    metavar="HEIGHT.INDEX",
    help="Prove the result of another operation, such as a rebuy (see --list-operations) or a "
    "refused bet.",
)
@click.option("--roll", type=WholeNumber(min=1), metavar="N", help="Prove roll N.")
@session_option
@click.option("--list", "list_only", is_flag=True, help="List all bets with their ids.")
@click.option(
    "--list-operations",
    "lists_operations",
    is_flag=True,
    help="List rebuys, pauses and decisions about members, with their ids.",
)
@click.option(
    "--out",
    "file",
    type=click.Path(path_type=Path),
    metavar="FILE",
    help="Write to this new file instead of standard output.",
)
def prove(
    data_dir: DataDir,
    *,
    table_id: str | None,
    bet: BetId | None,
    operation: BetId | None,
    roll: int | None,
    session: int | None,
    list_only: bool,
    lists_operations: bool,
    file: Path | None,
) -> int:
    """Write a proof of a bet, roll or operation that anyone can verify.

    A proof is binary, so save it with --out: `>` in Windows PowerShell damages it. Check it with
    `bitcraps verify`. This node's blocks are verified and re-executed to build it.
    """
    if sum(map(bool, (bet, operation, roll, list_only, lists_operations))) != 1:
        raise click.UsageError(
            "choose what to prove: --bet HEIGHT.INDEX (see --list), --roll N or --operation ID"
        )
    if session is not None and roll is None:
        raise click.UsageError("--session requires --roll")

    notes: list[str] = []

    def build() -> bytes:
        table_dir = select_table(data_dir, table_id)
        table = load_table(table_dir.table, needs_rules=False)
        if missing := missing_rules(table.descriptor):
            raise MissingError(f"{missing}, and a proof needs them: {_advice(data_dir, table)}")
        with (
            open_store(table_dir) as store,
            open_lineage(table_dir, table, store) as lineage,
            ProgressLine() as line,
        ):
            lineage.on_progress = partial(line.count, units="blocks")
            prover, rules = Prover(lineage), rules_of(table)
            if list_only:
                lines = (
                    f"{placed.id.text}\t{placed.player}\t"
                    f"{rules.bet_name(placed.key)} {placed.amount}\n"
                    for placed in prover.list_bets()
                )
                return _listing(lines, prover, notes)
            if lists_operations:
                lines = (
                    f"{done.id.text}\t{names[done.player]}\t"
                    f"{operation_text(done.operation, rules, names)}\n"
                    for done, names in prover.list_operations()
                    if isinstance(done.operation, LISTED_OPERATIONS)
                )
                return _listing(lines, prover, notes)
            if operation is not None:
                return prover.prove_operation(operation)
            if bet is not None:
                return prover.prove_bet(bet)
            assert roll is not None, "either a bet or a roll was given"
            return prover.prove_roll(roll, session, roll_height(table_dir, roll, session))

    def build_and_save() -> dict[str, object]:
        output = build()
        if file is not None:
            with atomic_file(file, replace=False) as stream:
                stream.write(output)
        return {"output": output}

    code, result = _run_check(build_and_save)
    if code != EXIT_PROVED:
        click.echo(f"bitcraps: {result['reason']}", err=True)
        return code
    for note in notes:
        click.echo(f"bitcraps: {printable_line(note)}", err=True)
    if file is None:
        sys.stdout.buffer.write(result["output"])
        sys.stdout.buffer.flush()
    return EXIT_PROVED


def _advice(data_dir: DataDir, table: Table) -> str:
    """Return what a player can do instead of proving something at a table without rules."""
    version = table.descriptor.version
    check = command_text(data_dir, f"verify --table {table.chain_id.hex()}")
    other = "" if version in KNOWN_RULES else f"make it with {release_of(version)}, or "
    return f"{other}check the game's signatures, blocks and dice with {check}"


def _listing(lines: Iterator[str], prover: Prover, notes: list[str]) -> bytes:
    """Return the lines that `prover` yields, and add what it had to leave out to `notes`."""
    text = "".join(lines)
    notes += prover.gap_texts()
    return text.encode()


def _run_check(check: Callable[[], dict[str, object]]) -> tuple[int, dict[str, Any]]:
    """Run `check` and return the exit code with its result, or with the reason it failed."""
    try:
        result = {"verdict": "proved", **check()}
    except RefutedError as error:
        return EXIT_REFUTED, {"verdict": "refuted", "reason": printable_line(str(error))}
    except (MissingError, OperatorError) as error:
        reason = str(error)
    except DecodeError as error:
        reason = f"the data is damaged: {error}"
    else:
        return EXIT_PROVED if result["verdict"] == "proved" else EXIT_INCONCLUSIVE, result
    return EXIT_INCONCLUSIVE, {"verdict": "inconclusive", "reason": printable_line(reason)}


def _limits_to_dict(proved: AuditResult | VerifiedBundle | Evidence) -> dict[str, object]:
    """Return the caveat for a proof: whether one player could have rigged the dice, and how often.

    A table's only validator generates the dice alone, and so could choose them. In the result,
    `houses` has each validator with which a table began alone, and the number of rolls that it
    generated alone. Only the start matters, because a table that has had two validators never drops
    to one.
    """
    tables = {move.checkpoint.chain_id: move.checkpoint.proof.descriptor for move in proved.moves}
    tables[proved.table.chain_id] = proved.table.descriptor
    houses = Counter[str]()
    for chain_id, descriptor in tables.items():
        first, *others = _validator_names(descriptor)
        if not others:
            houses[first] += proved.sole_rolls.get(chain_id, 0)
    return {"houses": houses, "house": join_names([*houses]), "house_rolls": houses.total()}


def _validator_names(descriptor: Descriptor) -> list[str]:
    return sorted(descriptor.members[index].nickname for index in descriptor.validators)


def _move_to_dict(move: SignedMove) -> dict[str, object]:
    return {
        "height": move.descriptor.start_height,
        "from_table_id": move.checkpoint.chain_id.hex(),
        "from_validators": move.descriptor.origins[-1].validators,
        "validators": _validator_names(move.descriptor),
    }


def _audit_to_dict(audit: AuditResult) -> dict[str, object]:
    return {
        "table": audit.table.descriptor.name,
        "table_id": audit.table.chain_id.hex(),
        "blocks": audit.blocks,
        "epochs": audit.epochs,
        "actions": audit.actions,
        "rolls": audit.rolls,
        "payouts": audit.payouts,
        **_limits_to_dict(audit),
        "dealers": [{"names": names, "rolls": rolls} for names, rolls in audit.dealers.items()],
        "moves": [
            _move_to_dict(move) | {"dropped_blocks": audit.dropped.get(move.state.height)}
            for move in audit.moves
        ],
        "skipped": audit.skipped,
        "chips": audit.chips,
        "ended": audit.has_ended,
        "signatures": audit.signatures,
        "convictions": msgspec.to_builtins(audit.convictions),
    }


def _partial_to_dict(error: PartlyCheckedError) -> dict[str, object]:
    evidence = error.evidence
    moves = [*map(_move_to_dict, evidence.moves)]
    if isinstance(evidence, ChainEvidence):
        for entry, move in zip(moves, evidence.moves, strict=True):
            entry["dropped_blocks"] = evidence.dropped.get(move.descriptor.start_height)
    return {
        "verdict": "inconclusive",
        "reason": printable_line(str(error)),
        "table": evidence.table.descriptor.name,
        "table_id": evidence.table.chain_id.hex(),
        "epochs": evidence.epochs,
        **_limits_to_dict(evidence),
        "moves": moves,
        **evidence_to_dict(evidence),
    }


def _proof_to_dict(proof: VerifiedBundle) -> dict[str, object]:
    result: dict[str, object] = {
        "table": proof.table.descriptor.name,
        "table_id": proof.table.chain_id.hex(),
        "epochs": proof.epochs,
        **_limits_to_dict(proof),
        "moves": [*map(_move_to_dict, proof.moves)],
        "rolls": [
            {
                "number": roll.result.number,
                "height": roll.height,
                "time_ms": proof.times_ms[roll.height],
                **dice_to_dict(proof.rules, roll.result.dice),
                "payouts": len(roll.result.bets),
                "failure": roll.result.failure,
            }
            for roll in proof.rolls
        ],
    }
    if proof.rolls:
        result["session"] = proof.rolls[-1].result.serial
    if proof.bet is not None:
        result["bet"] = _bet_to_dict(proof, proof.bet)
    if proof.operation is not None:
        proved, names = proof.operation.proved, proof.operation.names
        result["operation"] = {
            "player": names[proved.player],
            "height": proved.height,
            "operation": type(proved.operation).__name__,
            "fields": msgspec.to_builtins(proved.operation),
            "code": proved.receipt.code,
            "text": outcome_text(proved, names, proof.rules),
        }
    return result


def _bet_to_dict(proof: VerifiedBundle, bet: ProvedBet) -> dict[str, object]:
    return {
        "player": bet.player,
        "bet": proof.rules.bet_name(bet.key),
        "amount": bet.amount,
        "height": bet.id.height,
        "time_ms": proof.times_ms[bet.id.height],
        "name": bet.id.text,
        "stake": bet.stake,
        "won": bet.net_chips,
        "end_height": bet.end_height,
        "end_time_ms": proof.times_ms[bet.end_height],
        "came_down": bet.is_taken_down,
    }


def _heading(verdict: str, result: dict[str, Any]) -> list[str]:
    lines = [f"{verdict} for table {result['table']} ({result['table_id']})"]
    if result.get("is_own_table") is False:
        lines.append(
            "warning this is not your table: anyone can create a table with any player names"
        )
    return [*lines, *(line for move in result["moves"] for line in _move_lines(move))]


def _skipped_lines(result: dict[str, Any]) -> Iterator[str]:
    for first, last in result.get("skipped", ()):
        yield (
            f"skipped blocks {first:,} to {last:,}, some of which are not readable here; "
            "only the signatures of the next move vouch for them"
        )


def _limit_line(result: dict[str, Any]) -> str:
    moved = "; nor that the others did not play on at an earlier table" * bool(result["moves"])
    return f"limit   {_limit_text(result['houses'])}{moved}"


def _partial_text(result: dict[str, Any]) -> str:
    unchecked = "the payouts, and how a bet ended"
    if "blocks" in result:
        unchecked = "the payouts, the players' actions, and each roll's session and closing block"
    lines = [*evidence_lines(result), *_skipped_lines(result), f"skipped {unchecked}"]
    return "\n".join([*_heading("partly checked", result), *lines, _limit_line(result)])


def _result_text(result: dict[str, Any]) -> str:
    lines = _heading("proved ", result)
    if "blocks" in result:
        finality = "; all are final" + " or were carried on" * bool(result["moves"])
        lines += [
            f"blocks  {result['blocks']:,} re-executed, in {plural(result['epochs'], 'epoch')}"
            + ("" if result["skipped"] else finality),
            f"signed  {plural(result['signatures'], 'signature')}; "
            f"{plural(result['actions'], 'action')}",
            f"rolls   {plural(result['rolls'], 'roll')} and "
            f"{plural(result['payouts'], 'payout')} recomputed",
            f"chips   {result['chips']:,} after every block, equal to the number issued",
        ]
        lines += _skipped_lines(result)
        lines += (
            f"dice    {plural(made['rolls'], 'roll')} made by {_computers(made['names'])}"
            for made in result["dealers"]
        )
        for conviction in result["convictions"]:
            proof = f"proven in block {conviction['height']:,}"
            lines.append(f"offence {conviction['name']} {conviction['offence']}; {proof}")
    else:
        lines += [f"roll    {_roll_text(roll, result['session'])}" for roll in result["rolls"]]
    if "bet" in result:
        lines.append(f"bet     {_bet_text(result['bet'])}")
    elif "operation" in result:
        lines.append(f"action  {result['operation']['text']}")
    elif result.get("ended"):
        lines.append("ended   the last block ended the game")
    return "\n".join([*lines, _limit_line(result)])


def _computers(names: Sequence[str]) -> str:
    return f"the computer{'s' * (len(names) > 1)} of {join_names(names)}"


def _move_lines(move: dict[str, Any]) -> Iterator[str]:
    yield (
        f"moved   in block {move['height']:,} to {_computers(move['validators'])}, with the game "
        f"as certified at the table of {join_names(move['from_validators'])} "
        f"({move['from_table_id']})"
    )
    if dropped := move.get("dropped_blocks"):
        yield f"warning that move has left out {plural(dropped, 'final block')} of that table"


def _limit_text(houses: Mapping[str, int]) -> str:
    """Return what a successful verification cannot prove, given `houses` of `_limits_to_dict`."""
    if made := [f"{name}'s computer made {plural(n, 'roll')}" for name, n in houses.items() if n]:
        return (
            f"this cannot show that the dice were fair: {join_names(made)} alone, "
            "and could have chosen the dice"
        )
    house = join_names([*houses])
    founder = f", or that {house}, who began alone, did not invent the others" if house else ""
    return f"this cannot show that the voting computers did not collude{founder}"


def _roll_text(roll: dict[str, Any], session: object) -> str:
    """Describe a proved roll: its dice, or that it was voided by an error in the game."""
    name = f"{roll['number']} of session {session}"
    when = when_text(roll["height"], roll["time_ms"])
    if roll["failure"]:
        return f"{name} was voided {when}: the game hit an error, and all bets were returned"
    dice, payouts = roll_text(roll["dice"], roll.get("outcome", "")), roll["payouts"]
    return f"{name} is {dice}, {when}; {plural(payouts, 'payout')} recomputed"


def _bet_text(bet: dict[str, Any]) -> str:
    """Describe a proved bet: the player who made it, and how and when it ended."""
    won, stake, end = bet["won"], bet["stake"], when_text(bet["end_height"], bet["end_time_ms"])
    when = when_text(bet["height"], bet["time_ms"])
    placed = f"{bet['player']} bet {bet['bet']} {bet['amount']:,} {when}"
    if bet["came_down"]:
        return f"{placed}; it was taken down {end}, before a roll decided it"
    outcome = f"won {won:,}" if won > 0 else f"lost {-won:,}" if won else "was returned"
    stake_note = "" if stake == bet["amount"] else f"with {stake:,} chips on it by then, "
    return f"{placed}; {stake_note}it {outcome} {end}"
