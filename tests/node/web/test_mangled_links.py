"""A phone accepts a link in every form in which mail programs and messengers deliver it."""

import pytest
from playwright.sync_api import Page, expect

from node.network.site_link import guest_secret
from tests.node.network.mangled_links import CASES, INVITE, PHONE_LINKS, SITE, SITE_LINK, WIFI_LINK
from tests.node.web.conftest import GUEST_INVITES, Party, Visit
from tests.node.web.interception import Interceptor

pytestmark = pytest.mark.extended

READ_LINKS = """async (texts) => {
  const { INVITE_CHARS, linkFields } = await import("/lib/link_fields.js");
  return texts.map((text) => {
    const url = new URL(text.slice(text.indexOf("http")).replace("/%23", "/#"));
    const fields = linkFields(url.hash.slice(1));
    const invite = fields.get("invite")?.slice(0, INVITE_CHARS);
    return [invite, fields.get("node"), fields.get("secret"), fields.getAll("relay")];
  });
}"""


def test_page_reads_the_fields_of_every_mangled_link(static_page: Page) -> None:
    wifi: list[object] = [INVITE.secret.hex(), None, None, []]
    site = [INVITE.secret.hex(), INVITE.host.hex(), guest_secret(SITE.secret).hex(), [*SITE.relays]]
    for link in WIFI_LINK, SITE_LINK, *PHONE_LINKS:
        read = static_page.evaluate(READ_LINKS, [mangle(link) for mangle in CASES.values()])
        expected = site if link.startswith("https") else wifi
        assert dict(zip(CASES, read, strict=True)) == dict.fromkeys(CASES, expected)


def test_phone_presents_the_secret_of_a_mangled_link_and_is_told_of_a_damaged_one(
    visit: Visit, private_party: Party
) -> None:
    invite = GUEST_INVITES[private_party.guest_url]
    link = f"{private_party.guest_url}#invite={invite}"
    phone = visit(link[:-5])
    expect(notice := phone.get_by_text("This link is damaged")).to_be_visible()
    phone.goto(CASES["encoded #"](CASES["encoded ="](link)) + "\u201d.")
    phone.locator("#name").fill("Ben")
    expect(notice).to_have_count(0)
    wire = Interceptor(phone)
    with wire.expect("join"):
        phone.get_by_role("button", name="Take a seat").click()
    assert wire.sent("join")[0].message["invite"] == invite
