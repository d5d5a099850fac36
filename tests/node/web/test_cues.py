"""Sound, vibration and the wake lock, in a real browser without a node."""

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, expect

from tests.node.web.conftest import serve_modules

pytestmark = pytest.mark.extended

PAGE_JS = """
const cues = await import("./ui/cues.js");
const { h, patch } = await import("./ui/dom.js");
const { keepAwake } = await import("./ui/wake_lock.js");
const { onRedraw, redraw } = await import("./lib/store.js");
const { useLanguage } = await import("./texts/catalog.js");

// Record the calls to browser functions whose effects a test cannot observe.
Object.assign(window, { cues, keepAwake, vibrations: [], sounds: [], locks: [] });
navigator.vibrate = (pattern) => vibrations.push(pattern);
const start = AudioScheduledSourceNode.prototype.start;
AudioScheduledSourceNode.prototype.start = function (at) {
  sounds.push(this);
  start.call(this, at);
};
if (navigator.wakeLock)
  navigator.wakeLock.request = async () => locks[locks.push({ release() { this.off = 1; } }) - 1];

onRedraw(() => patch(document.body, cues.muteButton(), h("button", "Bet")));
useLanguage("en").then(redraw);
"""
RENDER_JS = """async () => {
  const results = {};
  for (const [name, { notes }] of Object.entries(cues.CUES)) {
    const context = new OfflineAudioContext(1, 2 * 22050, 22050);
    cues.playNotes(context, notes);
    const samples = (await context.startRendering()).getChannelData(0).map(Math.abs);
    const peak = samples.reduce((a, b) => Math.max(a, b));
    results[name] = [peak, samples.findLastIndex(Boolean) / 22050];
  }
  return results;
}"""
"""Returns each cue's peak amplitude, and its length in seconds."""
IS_AUDIBLE_JS = "() => { sounds.length = 0; cues.cue('tick'); return sounds.length > 0; }"

Open = Callable[..., Page]


@pytest.fixture
def open_page(browser: Browser, modules_build: Path) -> Iterator[Open]:
    """Return a function that opens a page with only the mute button and a Bet button."""
    pages: list[Page] = []

    def open_new(host: str = "localhost", *, is_phone: bool = False) -> Page:
        page = browser.new_page(has_touch=is_phone, is_mobile=is_phone)
        pages.append(page)
        serve_modules(page, modules_build, PAGE_JS)
        page.goto(f"http://{host}/")
        page.get_by_role("button", name="Bet").wait_for()  # The first drawing empties the body.
        return page

    yield open_new
    for page in pages:
        page.close()


def test_every_cue_is_audible_does_not_clip_and_lasts_at_most_a_second(open_page: Open) -> None:
    rendered = open_page().evaluate(RENDER_JS)
    assert rendered.keys() == {
        "newHand",
        "lastHand",
        "newLeader",
        "finale",
        "bet",
        "tick",
        "turn",
        "throw",
        "roll",
        "win",
        "sevenOut",
        "fanfare",
        "request",
    }
    for name, (peak, seconds) in rendered.items():
        assert 0.05 < peak < 1, name
        assert seconds <= 1, name


def test_computer_plays_sound_until_muted_and_stays_muted_after_a_reload(open_page: Open) -> None:
    page = open_page()
    page.get_by_role("button", name="Bet").click()
    page.wait_for_function(IS_AUDIBLE_JS)
    page.get_by_role("button", name="Sound", pressed=True).click()
    assert not page.evaluate(IS_AUDIBLE_JS)
    page.reload()
    expect(page.get_by_role("button", name="Sound", pressed=False)).to_be_visible()


def test_phone_vibrates_but_is_silent_until_the_sound_is_turned_on(open_page: Open) -> None:
    page = open_page("table.example", is_phone=True)
    page.get_by_role("button", name="Bet").tap()
    assert page.evaluate("cues.cue('sevenOut'), [vibrations, sounds]") == [[[200]], []]
    page.get_by_role("button", name="Sound", pressed=False).tap()
    page.wait_for_function(IS_AUDIBLE_JS)


def test_wake_lock_is_held_once_renewed_when_the_page_reappears_and_released(
    open_page: Open,
) -> None:
    page = open_page()
    held = "locks.map((lock) => !lock.off)"
    page.evaluate("keepAwake(true), keepAwake(true)")
    assert page.evaluate(held) == [True]
    page.evaluate("document.dispatchEvent(new Event('visibilitychange'))")
    assert page.evaluate(held) == [False, True]
    page.evaluate("keepAwake(false)")
    assert page.evaluate(held) == [False, False]


def test_phone_on_plain_http_plays_a_video_and_restarts_it_at_a_tap(open_page: Open) -> None:
    page = open_page("table.example", is_phone=True)
    video = page.locator("video")
    page.evaluate("keepAwake(true), document.dispatchEvent(new Event('visibilitychange'))")
    expect(video).to_have_js_property("videoWidth", 16)
    expect(video).to_have_js_property("paused", value=False)
    video.evaluate("(video) => video.pause()")
    page.get_by_role("button", name="Bet").tap()
    expect(video).to_have_js_property("paused", value=False)
    page.evaluate("keepAwake(false)")
    expect(video).to_have_count(0)
