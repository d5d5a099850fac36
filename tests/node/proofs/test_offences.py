"""Offenders are identified by name, at the table and to third parties (PROTOCOL 9.3, 9.4)."""

import json
from pathlib import Path
from random import Random

import pytest

from consensus.crypto.signing import verify
from consensus.evidence import OffenceKind
from netsim.byzantine.strategies import adversary_factory
from node.cli.main import run_command
from node.cli.status import _member_text
from node.proofs.audit import Conviction, audit_data_dir
from node.proofs.verifier import check_bundle
from node.replica.membership import OFFENCES, member_to_dict
from tests.node.signed_table import SignedTable

OFFENCE_BY_STRATEGY = {
    "equivocator": OffenceKind.TWO_NOTARIZE,
    "double-dealer": OffenceKind.TWO_DEALINGS,
    "false-sharer": OffenceKind.FALSE_SHARE,
    "false-dealer": OffenceKind.FALSE_DEALING,
}


def play_with(strategy: str) -> SignedTable:
    """Return a four-player table that convicted its last player and then kept playing."""
    adversary = adversary_factory(strategy, Random(strategy), [3])
    table = SignedTable(seed=5, adversaries={3: adversary}, signatures="real")
    while not table.replicas[0].final.membership.epoch:
        assert len(table.rolls) < 20, f"{strategy} was not convicted"
        table.play(len(table.rolls) + 1, limit_ms=600_000)
    table.play(len(table.rolls) + 2, limit_ms=600_000)
    return table


@pytest.mark.slow
@pytest.mark.simulation
@pytest.mark.parametrize("strategy", OFFENCE_BY_STRATEGY)
def test_audit_names_the_offender_and_rolls_and_bets_remain_provable(
    strategy: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    table = play_with(strategy)
    table.write(tmp_path)
    member = table.replicas[0].final.membership.members[3]
    [conviction] = audit_data_dir(tmp_path, table.chain_id).convictions
    kind = OFFENCE_BY_STRATEGY[strategy]
    possible = {OFFENCES[kind]}
    if strategy == "equivocator":
        possible = {OFFENCES[item] for item in list(OffenceKind)[:3]}
    assert conviction.offence in possible
    copies_can_do_it = not kind.name.startswith("FALSE_")
    assert ("signed twice: cheating, or two copies" in conviction.offence) == copies_can_do_it
    assert conviction == Conviction(conviction.height, member.nickname, conviction.offence)
    assert 0 < conviction.height < table.replicas[0].final.height
    member_dict = member_to_dict(table.replicas[0].final.membership, 3)
    assert (member_dict["cheated"], member_dict["offence"]) == (True, conviction.offence)
    assert _member_text(member_dict) == f"player 3 ({conviction.offence}, not voting)"
    assert run_command(["verify", str(tmp_path)]) == 0
    assert f"offence player 3 {conviction.offence}; proven in block" in capsys.readouterr().out
    assert run_command(["verify", str(tmp_path), "--json"]) == 0
    convictions = json.loads(capsys.readouterr().out)["convictions"]
    assert convictions == [
        {"height": conviction.height, "name": "player 3", "offence": conviction.offence}
    ]
    # Every roll is provable, including one for which a false dealer's secret was void.
    for number, roll in enumerate(table.rolls, 1):
        bundle = table.prove_roll(number)
        assert check_bundle(bundle, verify).rolls[0].result == roll
        assert len(bundle) < 16 << 10
    # A bet in the epoch after the conviction is proved through the seal that the conviction caused.
    last_roll = [roll.height for roll in table.results if roll.rolls][-1]
    bet = [item for item in table.bets if item.id.height < last_roll][-1]
    bundle = table.prove(bet.id)
    assert check_bundle(bundle, verify).epochs == 2
