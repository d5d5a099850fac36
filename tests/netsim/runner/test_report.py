"""HTML reports: self-contained, limited to 10,000 messages, and showing the violation."""

import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest

import netsim
from netsim.checkers.rules import RULES
from netsim.runner.artifacts import save_run
from netsim.runner.report import MESSAGES_MAX, ReportError, write_report
from netsim.runner.simulate import simulate
from netsim.scenario.schema import parse_scenario

LIVENESS_FAILURE_SCENARIO = (
    'name = "stuck"\nduration = "4s"\n[nodes]\ncount = 4\n[liveness]\nwithin = "4s"\nrolls = 999\n'
    '[[byzantine]]\nstrategy = "silent"\nnodes = [0]\n'
    '[[fault]]\nkind = "partition"\nat = "2s"\n'
)
"""A scenario that violates liveness, because no table completes 999 rolls in 4 s."""

CHROMIUM = shutil.which("chromium") or shutil.which("chromium-browser")
RENDER_MS_MAX = 2_000
RENDER_ATTEMPTS = 3
"""Other tests may slow the machine down, so the fastest of this many renderings counts."""


def render(path: Path) -> str:
    """Render a report in Chromium and return its DOM. Fail if that takes over 2 s."""
    if CHROMIUM is None:
        pytest.skip("chromium is not installed")
    drawn_ms = []
    for _ in range(RENDER_ATTEMPTS):
        page = subprocess.run(
            [
                CHROMIUM, "--headless", "--no-sandbox", "--disable-gpu", "--window-size=1400,1000",
                f"--user-data-dir={path.parent / 'browser'}", "--dump-dom", path.as_uri(),
            ],
            capture_output=True, text=True, check=True, timeout=120,
        ).stdout  # fmt: skip
        match = re.search(r'data-drawn-ms="(\d+)"', page)
        assert match is not None, "a script in the report failed"
        drawn_ms.append(int(match[1]))
        if drawn_ms[-1] < RENDER_MS_MAX:
            return page
    pytest.fail(f"rendering took {drawn_ms} ms; the limit is {RENDER_MS_MAX} ms")


def embedded_data(path: Path) -> dict[str, object]:
    match = re.search(r'type="application/json">(.*?)</script>', path.read_text("utf-8"), re.DOTALL)
    assert match is not None
    data: dict[str, object] = json.loads(match[1])
    return data


@pytest.mark.process
def test_report_is_self_contained_and_shows_first_violation(tmp_path: Path) -> None:
    outcome, run = simulate(parse_scenario(LIVENESS_FAILURE_SCENARIO), 1, trace_limit=40_000)
    assert outcome.verdict == "violated"
    path = write_report(save_run(tmp_path, outcome, run))
    text = path.read_text("utf-8")
    assert not re.search(r"(?:src|href)\s*=|https?://", text)
    data = embedded_data(path)
    tables = data["tables"]
    assert isinstance(tables, dict)
    [table] = tables.values()
    assert any(event[2] == "violation" for event in table["e"])
    assert table["bands"]
    assert 0 < len(table["m"]) <= MESSAGES_MAX
    assert sum(table["flow"]["bytes"][str(table["m"][0][2])]) > 0
    page = render(path)
    assert ">VIOLATED</span>" in page
    assert RULES["L"] in page  # the rule's description, not only its code
    assert "the last one, <b>partition</b> on all nodes" in page
    assert "Byzantine nodes: node 0 (silent)" in page
    assert "netsim replay netsim1:" in page


def test_every_violation_rule_has_a_description() -> None:
    sources = [path.read_text("utf-8") for path in Path(netsim.__file__).parent.rglob("*.py")]
    raised = {
        rule
        for text in sources
        for rule in re.findall(r'InvariantViolationError\(\s*f?"([\w-]+)', text)
    }
    assert len(raised) > 25
    assert raised <= set(RULES), raised - set(RULES)


@pytest.mark.process
def test_report_of_long_run_is_limited_in_messages_and_file_size(tmp_path: Path) -> None:
    scenario = parse_scenario('name = "long"\nduration = "8s"\n[nodes]\ncount = 8\n')
    outcome, run = simulate(scenario, 1, trace_limit=40_000)
    path = write_report(save_run(tmp_path, outcome, run))
    tables = embedded_data(path)["tables"]
    assert isinstance(tables, dict)
    assert len(tables["0"]["m"]) == MESSAGES_MAX < tables["0"]["total"]
    assert path.stat().st_size < 1_000_000
    page = render(path)
    assert ">PASSED</span>" in page
    assert "the report contains 10,000 of" in page


def test_report_fails_for_directory_without_saved_run(tmp_path: Path) -> None:
    with pytest.raises(ReportError, match="does not contain a saved run"):
        write_report(tmp_path)


@pytest.mark.simulation
@pytest.mark.posix("creating a symbolic link needs a privilege on Windows")
def test_report_replaces_a_link_instead_of_writing_through_it(tmp_path: Path) -> None:
    scenario = parse_scenario('name = "short"\nduration = "100ms"\n[nodes]\ncount = 1\n')
    directory = save_run(tmp_path, *simulate(scenario, 1, trace_limit=100))
    (own := tmp_path / "notes.txt").write_text("my own file")
    (directory / "report.html").symlink_to(own)
    write_report(directory)
    assert own.read_text("utf-8") == "my own file"
