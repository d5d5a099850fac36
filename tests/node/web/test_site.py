"""The static site: its files, its links, and a phone that plays through a real broker."""

import json
import os
import re
import runpy
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

import pytest
from playwright.sync_api import Page, expect

from node.errors import OperatorError
from node.game.versions import NEWEST_RULES
from node.network.invite import format_invite, parse_invite
from node.network.site_link import site_link
from node.storage.internet import InternetSettings
from node.web.site.export import write_site
from node.web.static_files import build_id
from tests.english import english
from tests.harness.servers import LOOPBACK, Authority, Server
from tests.node.processes import UNTIMED_RULES, wait_until
from tests.node.tables import INVITE
from tests.node.web.accessibility import assert_accessible
from tests.node.web.apps import running_app
from tests.node.web.conftest import Visit, play_one_roll
from tests.node.web.pages import shows
from tests.node.web.phones import ask_for_seat, phone
from tests.node.web.playing import bet_on_field, save_proof
from tests.node.web.sites import dead_link, serving_site, site

__all__ = ["phone", "site"]

pytestmark = pytest.mark.extended

RECORD_TOASTS_JS = """(toast) => {
  window.toasts = [];
  new MutationObserver(() => toasts.push(toast.textContent)).observe(toast, { childList: true });
}"""
"""Lists the messages in `toasts`, because each one replaces the one before it."""


def test_site_is_written_beside_other_files_and_never_over_them(tmp_path: Path) -> None:
    (tmp_path / "index.html").write_text("mine")
    folder = write_site(tmp_path)
    assert write_site(tmp_path) == folder
    assert sorted(path.name for path in tmp_path.iterdir()) == ["index.html", "v1"]
    (folder / "index.html").write_text("edited")
    with pytest.raises(OperatorError, match="v1 already exists with other contents"):
        write_site(tmp_path)
    assert (tmp_path / "index.html").read_text() == "mine"
    assert (folder / "index.html").read_text() == "edited"


def test_link_keeps_secrets_in_the_fragment_and_is_an_invite_for_a_computer() -> None:
    relays = ("wss://anna:a&b+c@relay.example/mqtt", "wss://other.example")
    internet = InternetSettings(relays, (), "https://site.example/craps/", bytes(range(16)))
    link = site_link(internet, INVITE.host, INVITE.secret, format_invite(INVITE))
    address, _, fragment = link.partition("#")
    assert address == "https://site.example/craps/v1/"
    assert tuple(parse_qs(fragment)["relay"]) == relays
    assert internet.secret.hex() not in link
    assert parse_invite(link) == INVITE


def test_page_runs_no_foreign_script_and_does_not_connect_in_a_frame(
    phone: Page, site: str
) -> None:
    link = dead_link(site)
    phone.goto(link)
    shows(phone, "Looking for the table…")
    phone.evaluate(
        "document.body.setAttribute('onclick', 'window.hasRun = true'); document.body.click()"
    )
    assert phone.evaluate("window.hasRun") is None
    phone.goto(site)  # A directory listing, which has no Content Security Policy.
    phone.set_content(f'<iframe src="{link}"></iframe>')
    heading = phone.frame_locator("iframe").get_by_role("heading", name="Open your host’s link.")
    expect(heading).to_be_visible()


def test_phone_is_told_who_has_to_update_and_needs_an_approval_with_an_old_link(
    phone: Page, site: str, mosquitto: Server, tmp_path: Path
) -> None:
    (index,) = (tmp_path / "www").rglob("v1/index.html")
    page = index.read_text()
    with running_app(tmp_path / "Anna", "--relay", mosquitto.url, "--site", site) as anna:
        link = anna.open_lobby(internet=True, rules=UNTIMED_RULES)["lobby"]["link"]
        for step, text in (1, "The host needs to update"), (-1, "out of date"), (0, "Take a seat"):
            other = index.with_name(f"{step}.html")
            other.write_text(page.replace(build_id(), f"{NEWEST_RULES + step}-other"))
            phone.goto(link.replace("/#", f"/{other.name}#"))
            phone.get_by_text(text).first.wait_for()

        anna.call("invite/reset", {})
        phone.goto(link)
        phone.get_by_text(f"This page comes from {urlsplit(site).netloc}").wait_for()
        shows(ask_for_seat(phone, "Ben"), "Waiting for Anna to let you in.")
        assert_accessible(phone)
        (request,) = anna.wait_for(lambda state: state["lobby"]["requests"])["lobby"]["requests"]
        anna.call(f"requests/{request['id']}/approve", {})
        shows(phone, "You’re in, Ben.")
        anna.start_game()
        phone.get_by_role("button", name=re.compile(r"^Bet \d+ on Pass")).wait_for()


def test_phone_joins_through_the_site_and_plays_on_without_its_host(
    phone: Page, site: str, mosquitto: Server, tmp_path: Path
) -> None:
    with ExitStack() as stack:
        options = ("--relay", mosquitto.url, "--site", site)
        anna = stack.enter_context(running_app(tmp_path / "Anna", *options))
        assert LOOPBACK in english(anna.call("app/rules")["internet_notice"])
        link = anna.open_lobby(internet=True, rules=UNTIMED_RULES)["lobby"]["link"]
        phone.goto(link)
        shows(ask_for_seat(phone, "Ben"), "You’re in, Ben.")
        names = ("Carl", "Dora", "Emil")
        others = [stack.enter_context(running_app(tmp_path / name)) for name in names]
        for name, app in zip(names, others, strict=True):
            assert LOOPBACK in english(
                app.call("app/join", {"nickname": name, "link": link})["internet_notice"]
            )
        other = others[-1]
        for app in others:
            app.wait_for(lambda state: state["lobby"] and len(state["lobby"]["players"]) == 5)
            app.call("app/ready", {})
        anna.wait_for(lambda state: not state["lobby"]["agreement"]["waiting_for"])
        anna.start_game()
        for app in others:  # All three are needed once Anna is gone.
            app.wait_for_stage("table")
            app.wait_for_view(lambda view: view["me"] >= 0 and not view["offline"])
        phone.get_by_role("button", name=re.compile(r"^Bet \d+ on Pass")).wait_for()
        bet_on_field(phone, 5)
        assert anna.call("invite")["invite"].startswith(link.partition("&table=")[0])

        # Another node names the same group, as a hostile host could. It must not get Ben's key.
        view = other.call("table")["view"]
        other_key = view["member_keys"][view["me"]]
        with phone.context.new_page() as tab:
            tab.goto(re.sub(r"node=\w+", f"node={other_key}", link))
            shows(tab, "Join Emil’s table.")

        phone.bring_to_front()
        phone.locator("body > .toast").evaluate(RECORD_TOASTS_JS)
        anna.kill()
        phone.locator("#bet-field").click()  # This bet must be applied exactly once.
        wait_until(lambda: "Lost contact with Anna’s computer" in "".join(phone.evaluate("toasts")))
        final = re.compile(r"^my-chip p[0-7]( striped)?$")
        expect(phone.locator("#bet-field .my-chip")).to_have_class(final)
        phone.goto(f"{site}v1/")  # As from an icon that has lost the fragment.
        phone.locator("#bet-field .my-chip", has_text="10").wait_for()
        play_one_roll(other.link, phone)
        phone.locator("#history li.verified").first.wait_for()
        phone.locator(".trust").click()
        expect(phone.locator("#sheet")).to_contain_text(f"came from {urlsplit(site).netloc}")
        phone.get_by_role("button", name="Rolls and proofs").click()
        assert save_proof(phone, tmp_path)["table_id"] == view["chain"]


def test_host_learns_that_distant_phones_need_a_site_and_enters_one(
    phone: Page, visit: Visit, site: str, mosquitto: Server, tmp_path: Path
) -> None:
    def enter(address: str) -> None:
        host.get_by_label("https address").fill(address)
        host.get_by_role("button", name="Save").click()

    with running_app(tmp_path / "Anna", "--relay", mosquitto.url) as anna:
        anna.open_lobby(internet=True)
        host = visit(anna.link)
        host.get_by_text("Only computers can join from afar.").wait_for()
        host.get_by_text("Add a site").click()
        expect(host.get_by_label("https address")).to_be_in_viewport()
        assert_accessible(host)
        assert "must be an https" in anna.call("app/site", {"site": "http://a.example"})["error"]
        enter(site)
        host.get_by_text(f"leads phones to {site}").wait_for()
        expect(host.get_by_label("https address")).to_be_hidden()
        expect(host.get_by_text("Use your own proxy or tunnel")).to_be_visible()
        phone.goto(anna.call("app")["lobby"]["link"])
        shows(ask_for_seat(phone, "Ben"), "You’re in, Ben.")

        anna.start_game()
        host.get_by_role("button", name="Invite").click()
        host.get_by_text("Change the site").click()
        expect(host.get_by_label("https address")).to_have_value(site)
        enter("https://site.example/")
        expect(host.locator("#sheet code")).to_contain_text("https://site.example/v1/#")
        host.close()
        anna.kill()
        anna.start()
        anna.wait_for_stage("table")
        assert anna.call("invite")["invite"].startswith("https://site.example/v1/#")


@pytest.mark.process
@pytest.mark.parametrize("case", ["published", "no pages", "other page", "down", "http"])
def test_release_step_builds_in_only_a_site_that_answers(
    case: str, authority: Authority, tmp_path: Path
) -> None:
    root = Path(__file__).parents[3]
    workflow = (root / ".github/workflows/release.yml").read_text()
    ((script, module),) = re.findall(r"run: python (\S+find_site.py) (\S+)", workflow)
    (copy := tmp_path / "module.py").write_text((root / module).read_text())
    with serving_site(authority, tmp_path) as site:
        reported = {"down": f"https://{LOOPBACK}:1/", "http": site.replace("https", "http")}
        (api := tmp_path / "repos/anna/craps").mkdir(parents=True)
        if case != "no pages":
            (api / "pages").write_text(json.dumps({"html_url": reported.get(case, site)}))
        if case == "other page":
            (tmp_path / "craps/v1/index.html").write_text("<html>A blog")
        github = {
            "GITHUB_API_URL": site.removesuffix("/craps/"),
            "GITHUB_REPOSITORY": "anna/craps",
            "GH_TOKEN": "token",
        }
        output = subprocess.check_output(
            [sys.executable, "-P", root / script, copy], env=os.environ | github
        )
    assert runpy.run_path(str(copy))["SITE"] == (site if case == "published" else "")
    assert (b"::warning::" in output) == (case != "published")
