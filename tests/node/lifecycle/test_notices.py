"""The warnings that a node keeps for its player."""

from node.lifecycle.notices import WARNINGS_MAX, Notices
from node.runtime.events import EventDispatcher


def test_warning_stands_until_each_topic_that_has_it_is_withdrawn() -> None:
    notices = Notices(EventDispatcher())
    for topic, text in (("a", "old"), ("b", "same"), ("a", "same")):
        notices.warn_about(topic, text)
    seen = [notices.warnings]
    for topic in "ab":
        notices.warn_about(topic, "")
        seen.append(notices.warnings)
    assert seen == [("same",), ("same",), ()]


def test_only_the_newest_warnings_are_kept() -> None:
    notices = Notices(EventDispatcher())
    texts = tuple(map(str, range(WARNINGS_MAX + 1)))
    for text in texts:
        notices.warn(text)
    assert notices.warnings == texts[1:]


def test_only_the_warning_of_a_copy_outlasts_a_game() -> None:
    notices = Notices(EventDispatcher())
    notices.warn_of_outage("no relay")
    notices.warn_of_copy("copied")
    notices.clear()
    assert (notices.warnings, notices.copy_warning) == (("copied",), "copied")
