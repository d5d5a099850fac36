"""What `bitcraps status` and `fairness` show of a table whose rules this program lacks."""

from typing import Any

from consensus.crypto.signing import PublicKey, key_id
from consensus.encoding import DecodeError
from node.errors import OperatorError
from node.proofs.audit import open_store_of
from node.proofs.without_rules import dice_rules
from node.results.inspection import state_root_at
from node.results.summary import Status, Summary
from node.results.without_rules import stored_summary
from node.runtime.saved_statistics import outcomes_above
from node.storage.config import DataDir, TableDir
from node.storage.table_file import Table
from node.views.fairness import FairnessMeter, fairness_to_dict, verdict_text

STATUS_TEXTS = {
    Status.OPEN: "unfinished",
    Status.ROLL_PENDING: "roll pending",
    Status.ENDED: "ended",
}


def result_to_dict(table: Table, missing: str, summary: Summary | str) -> dict[str, Any]:
    """Describe the result of `stored_summary`. `missing` says why it cannot be recomputed."""
    result: dict[str, Any] = {
        "rules_version": table.descriptor.version,
        "payouts_recomputed": False,
        "reason": f"{missing}, so the payouts were not recomputed",
    }
    if isinstance(summary, str):
        return result | {"result": None, "result_error": summary}
    players = [
        {"name": player.name, "stack": player.stack, "net": player.net}
        for player in summary.players
        if player.has_played
    ]
    stored = {"status": STATUS_TEXTS[summary.status], "height": summary.height, "players": players}
    return result | {"result": stored}


def result_lines(fields: dict[str, Any]) -> list[str]:
    """Format the fields of `result_to_dict`."""
    if (result := fields["result"]) is None:
        text = fields["result_error"]
    else:
        players = (
            f"{each['name']} {each['stack']:,} ({each['net']:+,})" for each in result["players"]
        )
        text = f"{result['status']}, as stored at block {result['height']}"
        if result["players"]:
            text += f": {', '.join(players)}; open bets at their cash-out value"
    return [f"result  {text}", f"rules   {fields['reason']}"]


def stored_status(
    data_dir: DataDir, table_dir: TableDir, table: Table, missing: str
) -> dict[str, Any]:
    """Return the status of a table from its stored result and rolls. Raises `OperatorError`.

    A value that cannot be read is None.
    """
    summary, rules, fairness = stored_summary(data_dir, table), dice_rules(table.descriptor), None
    with open_store_of(table_dir, table) as store:
        height, owner = max(store.final_height(), table.descriptor.start_height), store.owner
        try:
            root = state_root_at(store, height)
        except DecodeError as error:
            raise OperatorError(f"cannot read block {height}, and {missing}: {error}") from None
        rolls = sum(1 for _ in store.rolls())
        if rules is not None:
            meter = FairnessMeter.of(rules)
            meter.add_all(outcomes_above(store, rules, 0))
            fairness = meter.report()
    players = () if isinstance(summary, str) else summary.players
    names = {member.identity: member.nickname for member in table.descriptor.members}
    names = {player.identity: player.name for player in players} or names
    return {
        "table": table.descriptor.name,
        "chain_id": table.chain_id.hex(),
        "members": [{"name": name} for name in names.values()],
        "chips": None,  # The result's stacks are older, and count open bets at another value.
        "me": next((name for key, name in names.items() if key_id(PublicKey(key)) == owner), ""),
        "height": height,
        "state_root": root,
        "rolls": rolls,
        "fairness": fairness and fairness_to_dict(fairness),
        "dice": verdict_text(fairness) if fairness else "unknown without the table's game",
        "live": None,
        **result_to_dict(table, missing, summary),
    }
