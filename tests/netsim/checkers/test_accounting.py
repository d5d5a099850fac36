"""The ledger checks admissions and rebuys."""

import pytest
from msgspec.structs import replace

from consensus.crypto.signing import key_id
from netsim.scenario.parse import parse_scenario
from netsim.scenario.resolve import resolve
from netsim.scenario.schema import PLAYER_PARAMS
from netsim.tiers.core.run import CoreTierRun

pytestmark = [pytest.mark.simulation, pytest.mark.slow]

SCENARIO = 'name = "x"\nduration = "40s"\n[nodes]\ncount = 4\n[workload]\nmanage_per_min = 30.0\n'


def test_rebuy_beyond_the_limit_is_a_violation(monkeypatch: pytest.MonkeyPatch) -> None:
    run = CoreTierRun(resolve(parse_scenario(SCENARIO), 1), 1)
    monkeypatch.setattr(run._ledger, "rebuys", [PLAYER_PARAMS.rebuys_max] * 4)
    run.advance(10**7)
    assert run.violation is not None
    assert f"made rebuy {PLAYER_PARAMS.rebuys_max + 1}," in run.violation.text


@pytest.mark.parametrize(
    ("bug", "violation"),
    [("", None), ("bar", "approved a barred key"), ("majority", "approvals have admitted 3")],
)
def test_admission_of_a_barred_key_or_without_a_quorum_is_a_violation(
    monkeypatch: pytest.MonkeyPatch, bug: str, violation: str | None
) -> None:
    text = 'name = "x"\nduration = "8s"\n[nodes]\ncount = 3\nnewcomers = 1\n'
    scenario = resolve(parse_scenario(text + '[[fault]]\nkind = "join"\nat = "1s"\n'), 1)
    if bug == "majority":
        monkeypatch.setattr("node.replica.membership.Membership.approvals_needed", lambda *_: 2)
    else:
        barred = (key_id(CoreTierRun(scenario, 1).cluster.identity_of(3)),)
        monkeypatch.setattr(
            "netsim.scenario.schema.PLAYER_PARAMS", replace(PLAYER_PARAMS, barred=barred)
        )
    if bug == "bar":
        monkeypatch.setattr("node.replica.execution.key_id", lambda _key: b"")
    run = CoreTierRun(scenario, 1)
    if bug == "majority":
        for host in (0, 1):
            run.cluster.submit(host, run.cluster.admission_of(3))
    run.advance(10**7)
    if violation is None:
        assert run.violation is None
        assert len(run.cluster.replicas[0].final.membership.members) == 3
    else:
        assert run.violation is not None
        assert violation in run.violation.text


TIMED = 'name = "x"\nduration = "150s"\n[nodes]\ncount = 3\n[workload]\nthink = "1s"\n'
TIMED += '[table]\nrules = ["minutes=1", "betting_min_ms=6000"]\n'


@pytest.mark.parametrize(
    ("target", "bug", "violation"),
    [
        ("", None, ""),
        ("session.SHORT_WINDOW_MS", 500, "window: a roll was called after"),
        ("game_clock.MINUTE_MS", 10_000, "ended the table, although"),
        ("game_clock.GameClock.after_hand", lambda clock, *_: clock, "is still open"),
    ],
)
def test_timed_game_keeps_the_short_window_and_ends_with_its_last_hand(
    monkeypatch: pytest.MonkeyPatch, target: str, bug: object, violation: str
) -> None:
    if target:
        monkeypatch.setattr(f"node.game.{target}", bug)
    for seed in range(10):  # The dice decide when a hand ends, and thus whether a bug shows.
        run = CoreTierRun(resolve(parse_scenario(TIMED), seed), seed)
        run.advance(150 * 10**6)
        if run.violation is not None:
            assert violation, run.violation.text
            assert violation in run.violation.text
            return
        if not violation and run.cluster.replicas[0].final.membership.has_ended:
            return
    pytest.fail("no run has shown the bug" if violation else "no game has ended")


@pytest.mark.parametrize("is_kept", [True, False])
def test_roll_within_the_crowds_time_to_bet_is_a_violation(
    monkeypatch: pytest.MonkeyPatch, *, is_kept: bool
) -> None:
    """Each player counts for a second, so that four are a crowd."""
    monkeypatch.setattr("netsim.checkers.session_model.PLAYERS_PER_SECOND", 1)
    if is_kept:
        monkeypatch.setattr("node.game.session.PLAYERS_PER_SECOND", 1)
    text = 'name = "x"\nduration = "30s"\n[nodes]\ncount = 4\n[workload]\nthink = "1s"\n'
    run = CoreTierRun(resolve(parse_scenario(text + '[table]\nrules = ["betting_min_ms=0"]'), 1), 1)
    run.advance(30_000)
    if is_kept:
        assert run.violation is None
        assert run.cluster.replicas[0].final.game.session_in(0).rolls
    else:
        assert run.violation is not None
        assert "window: a roll was called after" in run.violation.text
