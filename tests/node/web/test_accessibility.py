"""The accessibility check finds each kind of problem that it claims to find."""

import pytest
from playwright.sync_api import Browser

from tests.node.web.accessibility import accessibility_problems

pytestmark = pytest.mark.extended

FAULTY_PAGE = """<!doctype html><html lang="en"><title>Faults</title>
<style>
  p { background: linear-gradient(#030, #050); color: white }
  button { margin: 20px; padding: 20px }
  :focus-visible { outline: 3px solid black; outline-offset: 2px }
  @keyframes spin { to { rotate: 1turn } }
</style>
<main><h1>Faults</h1><p>Readable</p><button>Usable</button>
<p id="dim" style="color: #383">Dim</p>
<p id="faded" style="color: #fff3">Faded</p>
<p id="spinning" style="animation: spin 1s paused">Spinning</p>
<p id="clickable" onclick="0">Clickable</p>
<button id="skipped" tabindex="-1">Skipped</button>
<button id="unmarked" style="outline: none">Unmarked</button>
<button id="faint" style="outline-color: #eee">Faint</button>
<button id="unnamed"></button>
<div style="width: 2000px; height: 1px"></div>
"""
PROBLEMS = (
    ("motion", "spinning"),
    ("keyboard", "clickable"),
    ("keyboard", "skipped"),
    ("keyboard", "unmarked"),
    ("keyboard", "faint"),
    ("reflow", "wide"),
    ("button-name", "unnamed"),
    ("contrast", "dim"),
    ("contrast", "faded"),
)


def test_check_reports_each_planted_problem_and_nothing_else(browser: Browser) -> None:
    with browser.new_page() as page:
        page.set_content(FAULTY_PAGE)
        problems = accessibility_problems(page)
    assert len(problems) == len(PROBLEMS), problems
    for problem, (rule, word) in zip(problems, PROBLEMS, strict=True):
        assert problem.startswith(f"{rule}:")
        assert word in problem
