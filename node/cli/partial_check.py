"""The output of `bitcraps verify` for a table whose rules this program lacks."""

from collections.abc import Iterator, Sequence
from typing import Any

from node.game.registry import outcome_name
from node.game.rules import GameRules
from node.proofs.chain_evidence import ChainEvidence
from node.proofs.receipt import ProvedReceipt, operation_text, when_text
from node.proofs.verifier import BundleEvidence
from node.proofs.without_rules import Evidence
from node.views.wording import plural, roll_text

CHECKS = {
    "founders": "the founders' signatures of the table",
    "validators": "the validators of each epoch",
    "moves": "the signatures and the state of each move",
    "chain": "the hash and the parent of each block",
    "certificates": "the votes that made the blocks final",
    "merkle_paths": "the Merkle path of each part of the proof",
    "action": "the player's signature",
    "secrets": "the secrets of each roll, against the dealers' commitments",
    "dice": "the dice that those secrets give",
}
"""The description of each entry that the list `checked` can have."""


def dice_to_dict(rules: GameRules | None, dice: Sequence[int]) -> dict[str, object]:
    """Return a roll's field `dice`, and for a game from a package also `outcome`."""
    name = "" if rules is None else outcome_name(rules, dice)
    return {"dice": list(dice), **({"outcome": name} if name else {})}


def evidence_to_dict(evidence: Evidence) -> dict[str, object]:
    """Return the fields that only a check without rules has, or that it computes differently."""
    done = {"founders": True, "validators": True, "moves": evidence.moves}
    if isinstance(evidence, ChainEvidence):
        done |= dict.fromkeys(("chain", "certificates"), evidence.blocks)
        done["secrets"] = evidence.rolls
        details: dict[str, object] = {
            "blocks": evidence.blocks,
            "rolls": evidence.rolls,
            "unchecked_rolls": evidence.unstored_rolls,
            "skipped": evidence.skipped,
        }
    else:
        assert isinstance(evidence, BundleEvidence), evidence
        starts = {move.descriptor.start_height for move in evidence.moves}
        done |= dict.fromkeys(("certificates", "merkle_paths"), evidence.times_ms.keys() - starts)
        done |= {"action": evidence.receipt, "secrets": evidence.rolls}
        done["dice"] = any(roll.dice and not roll.failure for roll in evidence.rolls)
        details = _bundle_to_dict(evidence)
    return {
        "rules_version": evidence.table.descriptor.version,
        "payouts_recomputed": False,
        "checked": [name for name in CHECKS if done.get(name)],
        **details,
    }


def _bundle_to_dict(evidence: BundleEvidence) -> dict[str, object]:
    result: dict[str, object] = {
        "rolls": [
            {
                "number": roll.number,
                "height": roll.height,
                "time_ms": evidence.times_ms[roll.height],
                **dice_to_dict(evidence.dice, roll.dice),
                "failure": roll.failure,
            }
            for roll in evidence.rolls
        ]
    }
    if evidence.rolls:
        result["session"] = evidence.rolls[-1].session
    if (receipt := evidence.receipt) is not None:
        player, request = evidence.names[receipt.player], f"signed operation {receipt.index}"
        if isinstance(receipt, ProvedReceipt) and evidence.dice is not None:
            request = f"asked to {operation_text(receipt.operation, evidence.dice, evidence.names)}"
        answer = "refused" if receipt.receipt.code else "accepted"
        when = when_text(receipt.height, receipt.time_ms)
        result["operation"] = {
            "player": player,
            "height": receipt.height,
            "code": receipt.receipt.code,
            "text": f"{player} {request} {when}; the validators {answer} that",
        }
    return result


def evidence_lines(result: dict[str, Any]) -> Iterator[str]:
    """Yield the lines that say what was checked, given the fields of `evidence_to_dict`."""
    yield from (f"checked {CHECKS[name]}" for name in result["checked"])
    if "blocks" in result:
        yield f"blocks  {result['blocks']:,} checked, in {plural(result['epochs'], 'epoch')}"
        yield f"rolls   {plural(result['rolls'], 'roll')} checked"
        if unchecked := result["unchecked_rolls"]:
            yield f"skipped {plural(unchecked, 'roll')} in blocks that only a move has made final"
        return
    for roll in result["rolls"]:
        dice = roll_text(roll["dice"], roll.get("outcome", ""))
        outcome = "was voided" if roll["failure"] else f"is {dice}," if dice else "was settled"
        when = when_text(roll["height"], roll["time_ms"])
        yield f"roll    {roll['number']} of session {result['session']} {outcome} {when}"
    if "operation" in result:
        yield f"action  {result['operation']['text']}"
