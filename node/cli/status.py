"""`bitcraps status`: report a node's state without changing anything."""

import json
from collections.abc import Iterable, Mapping
from typing import Any

import click
import trio

from consensus.crypto.signing import PublicKey, key_id
from consensus.protocol.validators import faults_tolerated
from node.cli.options import (
    WholeNumber,
    data_option,
    input_validation,
    select_table,
    session_option,
    table_option,
)
from node.cli.stored_status import result_lines, stored_status
from node.control.control_socket import query_node
from node.control.requests import GetDiagnosis, GetStatus
from node.errors import OperatorError
from node.network.address_book import load_address_book
from node.results.inspection import (
    SettledRoll,
    find_roll,
    open_store,
    read_diagnosis,
    read_members,
    state_root_at,
    verification_command,
)
from node.results.without_rules import why_not_executable
from node.runtime.saved_statistics import outcomes_above
from node.settings.table_rules import describe_params
from node.storage.config import DataDir, TableDir
from node.storage.table_file import Table, load_table, params_of, rules_of
from node.terminal.status_text import removed_text, waiting_text
from node.views.columns import isolate_names
from node.views.diagnosis import diagnosis_to_dict, pause_text
from node.views.fairness import FairnessMeter, fairness_to_dict, verdict_text
from node.views.unapproved import unapproved_warning
from node.views.wording import as_sentence, fault_tolerance_text, roll_text
from transport.base import BROKER_PATH


@click.command()
@data_option
@table_option
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object.")
@click.option(
    "--roll",
    type=WholeNumber(min=1),
    metavar="N",
    help="Print the stored proof of roll N, and a Python one-liner that recomputes its dice.",
)
@session_option
@click.option("--why", is_flag=True, help="Explain what the table is waiting for.")
def status(
    data_dir: DataDir,
    *,
    table_id: str | None,
    as_json: bool,
    roll: int | None,
    session: int | None,
    why: bool,
) -> None:
    """Show the table, the chip counts and your node's status.

    Reads the data directory and, if the node is running, also queries the node. If this version
    lacks the table's rules, it shows the stored result.
    """
    with input_validation():
        table_dir = select_table(data_dir, table_id)
        table = load_table(table_dir.table, needs_rules=False)
        missing = why_not_executable(table)
        if session is not None and roll is None:
            raise OperatorError("--session requires --roll")
        if roll is not None:
            stored_roll = find_roll(table_dir, roll, session)
            click.echo(
                json.dumps(roll_to_dict(stored_roll)) if as_json else _roll_text(stored_roll)
            )
            return
        if missing and why:
            raise OperatorError(
                f"no node can run at this table: {missing}; without --why, status shows its result"
            )
    if missing:
        report = stored_status(data_dir, table_dir, table, missing)
        click.echo(json.dumps(report) if as_json else isolate_names(_stored_text(report, table)))
        return
    is_current = table_dir == data_dir.current()
    if why:
        diagnosis = trio.run(query_node, data_dir.root, GetDiagnosis()) if is_current else None
        diagnosis = diagnosis or diagnosis_to_dict(read_diagnosis(table_dir))
        click.echo(
            json.dumps(diagnosis) if as_json else f"{diagnosis['player']}\n{diagnosis['developer']}"
        )
        return
    report = _status_to_dict(
        table_dir, table, trio.run(query_node, data_dir.root, GetStatus()) if is_current else None
    )
    click.echo(json.dumps(report) if as_json else isolate_names(_status_text(report, table)))


def roll_to_dict(roll: SettledRoll) -> dict[str, object]:
    """Return a roll as a JSON-serializable dict.

    Its key `check_command` holds a shell command that recomputes the dice from the roll's proof.
    """
    return {
        "session": roll.session,
        "number": roll.number,
        "height": roll.height,
        "dice": list(roll.dice),
        **({"outcome": roll.outcome} if roll.outcome else {}),
        "proof": roll.proof.hex(),
        "check_command": verification_command(roll),
    }


def _roll_text(roll: SettledRoll) -> str:
    dice = roll_text(roll.dice, roll.outcome)
    return (
        f"roll {roll.number} of the session with serial {roll.session}, "
        f"settled in block {roll.height}: {dice}\n"
        f"proof {roll.proof.hex()}\n"
        f"{verification_command(roll)}"
    )


def _status_to_dict(
    table_dir: TableDir, table: Table, live: dict[str, Any] | None
) -> dict[str, Any]:
    with open_store(table_dir) as store:
        height = max(store.final_height(), table.descriptor.start_height)
        root = state_root_at(store, height)
        members = load_address_book(table_dir.address_book, table).members
        me = next((name for key, name in members if key_id(PublicKey(key)) == store.owner), "")
        rules = rules_of(table)
        meter = FairnessMeter.of(rules)
        meter.add_all(outcomes_above(store, rules, 0))
    fairness = meter.report()
    membership: dict[str, Any] = live or read_members(table_dir)
    players = [player["agreed"] for player in membership["players"]]
    return {
        "table": table.descriptor.name,
        "chain_id": table.chain_id.hex(),
        "members": membership["members"],
        "chips": {player["name"]: player["balance"] + player["at_stake"] for player in players},
        "me": me,
        "height": height,
        "state_root": root,
        "rolls": fairness.rolls,
        "fairness": fairness_to_dict(fairness),
        "dice": verdict_text(fairness),
        "live": live,
    }


def _member_text(member: Mapping[str, object]) -> str:
    """Return a member's name, with notes on anything unusual about their status."""
    notes = [str(member["offence"])] if member["cheated"] else []
    if member["removed"]:
        notes.append("removed")
    elif member["guest"]:
        notes.append("browser guest")
    elif not member["votes"]:
        notes.append("waiting to vote" if member["wants_vote"] else "not voting")
    if member["votes"] and member["inactive"]:
        notes.append("reported absent")
    return f"{member['name']} ({', '.join(notes)})" if notes else str(member["name"])


def _first_lines(status: dict[str, Any], table: Table, members: Iterable[str]) -> list[str]:
    root = status["state_root"]
    return [
        f"table   {status['table']} with {', '.join(members)}",
        f"you     {status['me']}",
        f"block   {status['height']}" + f", state root {root}" * bool(root),
        f"rolls   {status['rolls']} settled{' since the game has moved' * bool(table.start)}",
    ]


def _stored_text(status: dict[str, Any], table: Table) -> str:
    lines = _first_lines(status, table, (member["name"] for member in status["members"]))
    return "\n".join([*lines, f"dice    {status['dice']}", *result_lines(status)])


def _status_text(status: dict[str, Any], table: Table) -> str:
    members = status["members"]
    active = [member for member in members if not member["removed"]]
    validators = sum(member["votes"] for member in members)
    tolerance = fault_tolerance_text(len(active), faults_tolerated(validators), validators)
    chips = ", ".join(f"{name} {total:,}" for name, total in status["chips"].items())
    lines = [
        *_first_lines(status, table, map(_member_text, members)),
        f"chips   {chips}; open bets included",
        f"dice    {status['dice']}",
        f"rules   {describe_params(params_of(table), rules_of(table))}",
        f"quorum  {tolerance}",
        f"node    {_node_text(status['live'])}",
    ]
    if status["live"] is not None:
        if status["live"]["paused"]:
            lines.append(f"paused  {pause_text(status['live']['paused_by'])}")
        listed = {member["name"] for member in active if not member["guest"]} - {status["me"]}
        others = [peer for peer in status["live"]["peers"] if peer["name"] in listed]
        lines += [f"link    {link_text(peer)}" for peer in others]
    return "\n".join(lines)


def link_text(peer: Mapping[str, Any]) -> str:
    """Describe the link to a peer: its transport, address, round-trip time and packet loss."""
    if peer.get("is_elsewhere"):  # A node of an earlier release may answer.
        return f"{peer['name']} is at another table or in a lobby"
    if not peer["transport"]:
        return f"{peer['name']} is not connected"
    if peer["transport"] in {"forwarded", BROKER_PATH}:
        return f"{peer['name']} {peer['remote']} (no direct connection)"
    if peer["transport"] == "bluetooth":
        return f"{peer['name']} via Bluetooth"
    loss = f", {peer['loss_percent']}% packet loss" if peer["loss_percent"] else ""
    transport = (
        "UDP (NAT hole punching)" if peer["transport"] == "punched" else peer["transport"].upper()
    )
    route = f"{peer['name']} via {transport} at {peer['remote']}"
    return f"{route}, {peer['round_trip_ms']} ms round trip{loss}"


def _node_text(live: dict[str, Any] | None) -> str:
    if live is None:
        return "not running at this table"
    texts = []
    if removers := live["next_game"]["removed_by"]:
        texts.append(removed_text(removers))
    elif live["quorum_shortfall"]:
        absent = live["offline"], live.get("elsewhere", ())
        texts.append(waiting_text(live["quorum_shortfall"], *absent))
    if names := live.get("unapproved"):
        texts.append(f"{unapproved_warning(names)} To bet, run `bitcraps play -c approve`.")
    if live["clock"]:
        texts.append(as_sentence(live["clock"]))
    return " ".join(["running.", *texts] if texts else ["running"])
