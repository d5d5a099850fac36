"""`bitcraps log show --bet`, and the facts in `log show --json` and in the Perfetto trace."""

import json
from collections import Counter
from pathlib import Path

import pytest

from node.analysis.bet_timeline import bet_end
from node.analysis.sources import find_sources
from node.cli.proofs import to_bet_id
from tests.frozen import RELEASES, unpack
from tests.game_packages import WHEEL, installed, write_package
from tests.node.analysis.recordings import (
    HEALTHY_SCENARIO,
    LogCommand,
    record_scenario,
    rewrite,
    unrestorable,
)

pytestmark = [pytest.mark.slow, pytest.mark.simulation]

NODES = [f"player {index}" for index in range(4)]


def shown(log: LogCommand, *arguments: object) -> list[dict]:
    output = log("show", *arguments, "--json")[1]
    return [json.loads(line) for line in output.splitlines() if line.startswith("{")]


def final_bets(log: LogCommand, path: Path) -> list[dict]:
    events = shown(log, path, "--kind", "bet")
    by_id = {each["id"]: each for event in events for each in event["operations"]}
    return [operation for operation in by_id.values() if len(operation.get("bets", ())) == 1]


def nodes_with(kind: str, steps: list[dict], direction: str = "") -> list[str]:
    return sorted({s["node"] for s in steps if (s["kind"], s["direction"]) == (kind, direction)})


def test_bet_is_followed_from_its_submission_to_its_payout_at_every_node(
    healthy_table: Path, log: LogCommand
) -> None:
    bets = final_bets(log, healthy_table)
    _, bet, *_ = (each for each in bets if each["text"] == "bet aces 1" and not each["code"])
    steps = shown(log, healthy_table, "--bet", bet["id"])
    (submit,) = (step for step in steps if step["kind"] == "submit")
    assert submit is steps[0]
    assert submit["node"] == submit["author"] == bet["author"]
    assert nodes_with("action", steps, "<") == [name for name in NODES if name != bet["author"]]
    for kind in "final", "bet", "betting-closed", "roll", "payout":
        assert sorted(step["node"] for step in steps if step["kind"] == kind) == NODES, kind
    assert {tuple(step["bet_ids"]) for step in steps if "author" in step} == {(bet["id"],)}
    payout = steps[-1]
    assert payout["chips"] == (30 if payout["dice"] == [1, 1] else -1)
    only_final = shown(log, healthy_table, "--bet", bet["id"], "--kind", "final")
    assert only_final == [step for step in steps if step["kind"] == "final"]


def test_late_bet_is_shown_with_the_roll_that_it_missed(
    faulty_table: Path, log: LogCommand
) -> None:
    bet = next(
        each for each in final_bets(log, faulty_table) if "no more" in each.get("refusal", "")
    )
    steps = shown(log, faulty_table, "--bet", bet["id"])
    (closed,) = {step["block"] for step in steps if step["kind"] == "betting-closed"}
    (rolled,) = {step["block"] for step in steps if step["kind"] == "roll"}
    assert closed <= bet["block"] <= rolled
    assert nodes_with("bet", steps) == NODES
    assert not nodes_with("payout", steps)


def test_bet_of_a_phone_starts_at_the_node_that_forwarded_it(
    tmp_path: Path, log: LogCommand
) -> None:
    record_scenario(HEALTHY_SCENARIO + "[table]\nguests = [2]\n", tmp_path)
    bet = next(e for e in final_bets(log, tmp_path) if e["author"] not in NODES and not e["code"])
    steps = shown(log, tmp_path, "--bet", bet["id"])
    assert (steps[0]["kind"], steps[0]["node"]) == ("forward", "player 2")
    assert steps[0]["author"] == bet["author"]
    assert nodes_with("guest_batch", steps, "<") == ["player 0", "player 1", "player 3"]
    assert nodes_with("payout", steps) == NODES


def test_node_that_caught_up_on_many_blocks_finds_the_same_payout(
    tmp_path: Path, log: LogCommand
) -> None:
    crash = '[[fault]]\nkind = "crash"\nat = "1s"\nfor = "6s"\nnodes = [3]\neffects = 0\n'
    record_scenario(HEALTHY_SCENARIO + crash, tmp_path)
    steady, late = (find_sources([tmp_path / name]) for name in ("node-0", "node-3"))
    bets = [each for each in final_bets(log, tmp_path / "node-3") if not each["code"]]
    ids = [to_bet_id(each["id"]) for each in bets[: len(bets) // 2 : 4]]
    ends = [bet_end(steady, each, 0) for each in ids]
    assert sum(bool(end.rolls) for end in ends) > 1
    assert [bet_end(late, each, 0) for each in ids] == ends


def test_bet_is_followed_to_the_next_roll_in_recordings_that_cannot_be_replayed(
    healthy_table: Path, tmp_path: Path, log: LogCommand
) -> None:
    bet = next(each for each in final_bets(log, healthy_table) if each["text"] == "bet aces 1")
    rewrite(healthy_table, tmp_path, unrestorable)
    assert log("show", tmp_path, "--bet", bet["id"])[0] == 2
    replayed, transcribed = (
        {
            (step["ms"], step["node"], step["kind"])
            for step in shown(log, path, "--bet", bet["id"])
            if step["kind"] in {"submit", "action", "final", "roll"}
        }
        for path in (healthy_table, tmp_path)
    )
    assert transcribed == replayed


@pytest.mark.parametrize("release", RELEASES)
def test_bet_in_the_files_of_an_earlier_release_is_followed_to_its_dice(
    release: str, tmp_path: Path, log: LogCommand
) -> None:
    unpack(release, tmp_path)
    game = tmp_path / "finished"
    bet_id = shown(log, game, "--kind", "bet")[-1]["bet_ids"][0]
    steps = shown(log, game, "--bet", bet_id, "--decode")
    assert steps[0]["kind"] == "submit"
    assert "/ amount /" in steps[1]["decoded"]
    assert len(steps[-1]["dice"]) == 2


def test_roll_of_a_game_from_a_package_names_its_outcome(tmp_path: Path, log: LogCommand) -> None:
    with installed(write_package(tmp_path / "packages", "wheel", WHEEL)):
        game = record_scenario(HEALTHY_SCENARIO + '[table]\ngame = "wheel"\n', tmp_path / "game")
        bet = next(each for each in final_bets(log, game) if not each["code"])
        *_, roll, payout = shown(log, game, "--bet", bet["id"])
    assert roll["outcome"] == payout["outcome"]
    assert roll["text"].startswith(f"{roll['roll']} is {roll['outcome']}")


def test_unknown_bet_is_refused_with_the_ids_that_exist(
    healthy_table: Path, log: LogCommand
) -> None:
    bet = final_bets(log, healthy_table)[0]
    for wrong in f"{bet['block']}.99", f"{bet['id']}.1":
        code, output = log("show", healthy_table, "--bet", wrong)
        assert (code, bet["id"] in output.replace(wrong, "")) == (2, True)
    assert "block 99999 is not in" in log("show", healthy_table, "--bet", "99999.0")[1]
    assert "no player is named" in log("show", healthy_table, "--bet", bet["id"], "--peer", "x")[1]
    assert log("show", healthy_table / "node-0", "--bet", bet["id"], "--follow")[0] == 64


def test_json_names_each_action_and_gives_rolls_as_numbers(
    healthy_table: Path, log: LogCommand
) -> None:
    actions = shown(log, healthy_table, "--kind", "action")
    names = {(each["action_id"], each["author"], each["seq"]) for each in actions}
    assert len(names) == len({name[0] for name in names}) == len({name[1:] for name in names}) > 20
    for final in shown(log, healthy_table / "node-0", "--kind", "final", "--block", "5..20"):
        in_block = {each["action_id"] for each in actions if each["block"] == final["block"]}
        assert in_block == set(final["action_ids"])
    rolls = shown(log, healthy_table / "node-0", "--kind", "roll")
    assert rolls
    for roll in rolls:
        assert roll["text"].startswith("{} is {} {}".format(roll["roll"], *roll["dice"]))
        gains = Counter()
        for payout in roll["payouts"]:
            gains[payout["player"]] += payout["chips"]
        assert dict(gains) == roll["chips"]
        assert all(f"{name} {gain:+,}" in roll["text"] for name, gain in gains.items() if gain)


def test_trace_has_an_arrow_for_each_received_action(
    healthy_table: Path, tmp_path: Path, log: LogCommand
) -> None:
    log("export", healthy_table, "--perfetto", tmp_path / "trace.json")
    trace = json.loads((tmp_path / "trace.json").read_text(encoding="utf-8"))["traceEvents"]
    bars, starts, ends = (
        [each for each in trace if (each["name"], each["ph"]) == ("action", ph)] for ph in "Xsf"
    )
    actions = shown(log, healthy_table, "--kind", "action")
    assert [bar["args"]["action_id"] for bar in bars] == [each["action_id"] for each in actions]
    assert len(ends) == sum(each["direction"] == "<" for each in actions) > 0
    assert {each["id"] for each in ends} <= {each["id"] for each in starts}
