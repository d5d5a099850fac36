"""The page must stay correct while a browser's translation or an extension alters its DOM."""

import pytest
from playwright.sync_api import Page, expect

from tests.node.web.conftest import Party, Visit
from tests.node.web.pages import TRANSLATE_JS
from tests.node.web.phones import sit_down
from tests.node.web.playing import bet_on_field

pytestmark = pytest.mark.extended


ALTERATIONS = {
    "replace": "node.replaceWith(Object.assign(font, { textContent: node.textContent }))",
    "wrap": "node.replaceWith(font), font.append(node)",
    "clone": "node.replaceWith(node.cloneNode(true))",
    "insert": "node.before(font)",
    "reverse": "root.prepend(node)",
    "edit": "node.nodeValue = 'edited'",
    "remove": "node.remove()",
}


@pytest.mark.parametrize("alteration", ALTERATIONS.values(), ids=ALTERATIONS)
def test_next_change_restores_an_altered_element(static_page: Page, alteration: str) -> None:
    script = f"""async () => {{
      const {{ h, patch }} = await import("/ui/dom.js");
      const root = document.createElement("div");
      patch(root, "Bet", h("button", {{ onclick: () => (root.title = "old") }}, "old"), "on", "x");
      for (const node of [...root.childNodes]) {{
        const font = document.createElement("font");
        {alteration};
      }}
      patch(root, "Take", h("button", {{ onclick: () => (root.title = "new") }}, "new"), "on");
      root.querySelector("button").click();
      return [root.innerHTML, root.title];
    }}"""
    assert static_page.evaluate(script) == ["Take<button>new</button>on", "new"]


def test_translated_labels_follow_the_game_and_keep_names_and_amounts(
    visit: Visit, own_party: Party
) -> None:
    phone = sit_down(visit, own_party.guest_url, "Rose")
    label = phone.locator("#primary strong")
    expect(label).to_have_text("Bet 5 on Pass")
    phone.evaluate(TRANSLATE_JS)
    phone.locator("#primary").click()
    expect(label).to_have_text("ROLL THE DICE")
    phone.locator("#tool-down").click()
    expect(label).to_have_text("TAP A BET TO TAKE IT DOWN")
    phone.locator("#bet-pass").click()
    expect(label).to_have_text("Bet 5 on Pass")
    bet_on_field(phone, 5)
    phone.locator("#open-players").click()
    expect(phone.locator("#sheet")).to_contain_text("Rose")
    expect(phone.locator("#sheet h2")).to_contain_text("PLAYERS")
    translated = " ".join(phone.locator("font").all_text_contents())
    assert not [word for word in ("ROSE", "ANNA", *"0123456789") if word in translated]
