"""The page reads typed names and numbers as the node does, and refuses them at their field."""

import re
from collections.abc import Callable

import pytest
from playwright.sync_api import Page, expect

from node.replica import names
from tests.english import english
from tests.node.web.accessibility import assert_accessible
from tests.node.web.apps import App
from tests.node.web.conftest import Visit
from tests.vectors import TYPED_CASES

pytestmark = pytest.mark.extended


def test_page_reads_the_same_cases_and_refuses_in_the_same_words(static_page: Page) -> None:
    def call(function: str, text: str) -> object:
        script = "async ([name, text]) => (await import('/lib/typed.js'))[name](text)"
        return static_page.evaluate(script, [function, text])

    for text, name in TYPED_CASES["names"]:
        assert (call("cleanName", text), call("ownNameProblem", text)) == (name, "")
    for text, _ in TYPED_CASES["refused_names"]:
        problem = names.validate_person_name("Your name", names.normalize_name(text))
        assert call("ownNameProblem", text) == f"{problem}."
    for text, number in TYPED_CASES["numbers"]:
        assert call("parseAmount", text) == number, text


def correct(page: Page, label: str, wrong: str, problem: str, right: str) -> None:
    field = page.get_by_label(label, exact=True)
    field.fill(wrong)
    expect(field).to_have_accessible_description(re.compile(problem))
    field.press("Enter")
    field.fill(right)
    expect(field).to_have_attribute("aria-invalid", "false")


def test_refusal_appears_at_its_field_while_typing(
    visit: Visit, start_app: Callable[[str], App]
) -> None:
    app = start_app("Anna")
    host = visit(app.link)
    correct(host, "Your name", "Anna (table)", "ends in", "山田\u3000太郎")
    host.get_by_role("button", name="New table").click()
    host.get_by_role("radio", name="Casino").check()
    host.get_by_text("More", exact=True).click()
    correct(host, "Table name", "x" * 25, "25 characters", " Friday  night")
    correct(host, "Buy-in", "1,5", "whole number", "\u06f2\u06f0\u06f0\u06f0")
    correct(host, "Min bet", "3,000", "up to the buy-in", "\uff15")
    host.get_by_text("Advanced rules").click()
    correct(host, "Field 2 pays", "1 5", "must be a whole number from 0 to 1,000", "\uff12")
    assert_accessible(host)
    host.get_by_role("button", name="Create table").click()
    lobby = app.wait_for_stage("lobby")["lobby"]
    assert (lobby["host"], lobby["table"]) == ("山田 太郎", "Friday night")
    assert "Buy-in 2,000" in " · ".join(english(lobby["terms"]))

    link = app.wait_for(lambda state: state["lobby"]["address"])["lobby"]["link"]
    phone, name = visit(re.sub(r"//.*?:", "//127.0.0.1:", link, count=1)), "\u0639\u200c\u0631"
    correct(phone, "Your name", "B\ufffden", "unprintable", f"\u200f{name}\u200e")
    phone.get_by_role("button", name="Take a seat").click()
    app.wait_for(lambda state: state["lobby"]["players"][-1]["name"] == name)
