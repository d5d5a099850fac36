"""`bitcraps status`: what a node's files can tell, changing nothing."""

import json
from collections.abc import Mapping
from typing import Any

import click
import msgspec
import trio

from consensus.crypto.signing import PublicKey, key_id
from consensus.protocol.validators import faults_tolerated
from node.cli.options import checking_input, data_option, table_of
from node.cli.table_options import describe_terms
from node.client.status_text import as_sentence, waiting_text
from node.client.terminal import absence_text
from node.errors import OperatorError
from node.network.address_book import load_book
from node.runtime.control_socket import open_control
from node.runtime.inspection import (
    RollFacts,
    find_roll,
    open_store,
    read_diagnosis,
    read_members,
    recipe,
    state_root_at,
)
from node.runtime.saved_statistics import outcomes_above
from node.storage.config import DataDir
from node.storage.legacy_v1 import LastChips, read_last_chips
from node.storage.table_file import Table, params_of, rules_of
from node.views.diagnosis import facts_of
from node.views.fairness import FairnessMeter, fairness_facts, verdict_text


@click.command()
@data_option
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object.")
@click.option(
    "--roll",
    type=click.IntRange(min=1),
    metavar="N",
    help="Print the stored proof of roll N, and a line of Python that recomputes its dice.",
)
@click.option(
    "--session",
    type=click.IntRange(min=0),
    metavar="SERIAL",
    help="With --roll: the game it belongs to, if not the newest one.",
)
@click.option("--why", is_flag=True, help="Say what the table waits for, and whom.")
def status(
    folder: DataDir, *, as_json: bool, roll: int | None, session: int | None, why: bool
) -> None:
    """Say where this node stands.

    That comes from its files and, if it runs, from itself.
    """
    with checking_input():
        if folder.table.exists() and (left := read_last_chips(folder.root)) is not None:
            click.echo(msgspec.json.encode(left).decode() if as_json else _last_chips_text(left))
            return
        table = table_of(folder)
        if session is not None and roll is None:
            raise OperatorError("--session belongs to --roll")
        if roll is not None:
            found = find_roll(folder, roll, session)
            click.echo(json.dumps(roll_facts(found)) if as_json else _roll_text(found))
            return
    if why:
        cause = trio.run(_why, folder) or facts_of(read_diagnosis(folder))
        click.echo(json.dumps(cause) if as_json else f"{cause['player']}\n{cause['developer']}")
        return
    facts = _facts(folder, table)
    click.echo(json.dumps(facts) if as_json else _text(facts, table))


def _last_chips_text(left: LastChips) -> str:
    lines = [
        f"table   {left.table}, for rules version {left.rules_version}: it cannot be played on with this program",
        f"block   {left.height}",
        *(f"chips   {name} {chips:,}" for name, chips in left.chips.items()),
    ]
    if left.rolls_unknown:
        lines.append(
            f"missing what the last {left.rolls_unknown} rolls paid: ask another player's folder"
        )
    return "\n".join(lines)


def roll_facts(roll: RollFacts) -> dict[str, object]:
    """Return a roll as JSON holds it; `recipe` is the line that recomputes the dice."""
    return {
        "session": roll.session,
        "number": roll.number,
        "height": roll.height,
        "dice": list(roll.dice),
        "proof": roll.proof.hex(),
        "recipe": recipe(roll),
    }


def _roll_text(roll: RollFacts) -> str:
    dice = " ".join(map(str, roll.dice))
    return (
        f"roll {roll.number} of the game with serial {roll.session}, settled in block {roll.height}: {dice}\n"
        f"proof {roll.proof.hex()}\n"
        f"{recipe(roll)}"
    )


def _facts(folder: DataDir, table: Table) -> dict[str, Any]:
    with open_store(folder) as store:
        height = store.final_height()
        root = state_root_at(store, height)
        known = load_book(folder.book, table).members
        me = next((name for key, name in known if key_id(PublicKey(key)) == store.owner), "")
        rules = rules_of(table)
        meter = FairnessMeter.of(rules)
        meter.add_all(outcomes_above(store, rules, 0))
    fairness = meter.report()
    live = trio.run(live_facts, folder)
    people: dict[str, Any] = live or read_members(folder)
    players = [player["agreed"] for player in people["players"]]
    return {
        "table": table.descriptor.name,
        "chain_id": table.chain_id.hex(),
        "members": people["members"],
        "chips": {one["name"]: one["balance"] + one["at_stake"] for one in players},
        "me": me,
        "height": height,
        "state_root": root,
        "rolls": fairness.rolls,
        "fairness": fairness_facts(fairness),
        "dice": verdict_text(fairness),
        "live": live,
    }


def _member_text(member: Mapping[str, object]) -> str:
    """Return a member's name, and what is out of the ordinary about its vote."""
    notes = []
    if member["cheated"]:
        notes.append(f"caught cheating: {member['offence']}")
    if member["left"]:
        notes.append("left")
    elif member["guest"]:
        notes.append("a guest with a browser")
    elif not member["votes"]:
        notes.append("waits for a vote" if member["wants_vote"] else "no vote")
    if member["votes"] and member["missed"]:
        notes.append(f"missed {member['missed']} turns")
    return f"{member['name']} ({', '.join(notes)})" if notes else str(member["name"])


async def live_facts(folder: DataDir) -> dict[str, Any] | None:
    """Return what the running node says of itself, None if none runs."""
    try:
        client = await open_control(folder.root)
    except OperatorError:
        return None
    async with client:
        return await client.status()


async def _why(folder: DataDir) -> dict[str, object] | None:
    """Return why the running node waits, None if none runs."""
    try:
        client = await open_control(folder.root)
    except OperatorError:
        return None
    async with client:
        return await client.why()


def _text(facts: dict[str, Any], table: Table) -> str:
    members = facts["members"]
    assert isinstance(members, list), "members are a list"
    staying = [member for member in members if not member["left"]]
    voters = sum(member["votes"] for member in members)
    absence = absence_text(len(staying), faults_tolerated(voters), voters)
    chips = ", ".join(f"{name} {owned:,}" for name, owned in facts["chips"].items())
    lines = [
        f"table   {facts['table']} with {', '.join(map(_member_text, members))}",
        f"here    {facts['me']}",
        f"block   {facts['height']}, state root {facts['state_root']}",
        f"rolls   {facts['rolls']} settled",
        f"chips   {chips}; open bets included",
        f"dice    {facts['dice']}",
        f"terms   {describe_terms(params_of(table), rules_of(table))}",
        f"absent  {absence}",
        f"node    {_node_text(facts['live'])}",
    ]
    if facts["live"] is not None:
        without = {facts["me"], *(member["name"] for member in members if member["guest"])}
        others = [peer for peer in facts["live"]["peers"] if peer["name"] not in without]
        lines += [f"road    {road_text(peer)}" for peer in others]
    return "\n".join(lines)


def road_text(peer: Mapping[str, Any]) -> str:
    """Return by which way another player's node is reached, and what that is like."""
    if not peer["road"]:
        return f"{peer['name']} is not reached"
    if peer["road"] == "relay":
        return f"{peer['name']} {peer['remote']}, for there is no direct way"
    if peer["road"] == "bluetooth":
        return f"{peer['name']} by Bluetooth"
    lost = f", {peer['loss_percent']} % lost" if peer["loss_percent"] else ""
    road = "UDP through the home routers" if peer["road"] == "punched" else peer["road"].upper()
    way = f"{peer['name']} by {road} at {peer['remote']}"
    return f"{way}, {peer['round_trip_ms']} ms there and back{lost}"


def _node_text(live: dict[str, Any] | None) -> str:
    if live is None:
        return "does not run"
    texts = [waiting_text(live["waits_for"], live["away"])] if live["waits_for"] else []
    if live["clock"]:
        texts.append(as_sentence(live["clock"]))
    return " ".join(["runs.", *texts] if texts else ["runs"])
