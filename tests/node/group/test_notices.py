"""The warnings that a node keeps for its player."""

from node.group.notices import WARNINGS_MAX, Notices
from node.runtime.events import EventDispatcher, Notice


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


def test_warnings_that_are_repeated_at_each_step_are_told_once_however_many_apply() -> None:
    """Nine members who have removed the player each cause one."""
    notices = Notices(events := EventDispatcher())
    texts = tuple(map(str, range(WARNINGS_MAX + 1)))
    with events.subscribe(Notice) as told:
        for text in texts * 2:
            notices.warn_about(("removed by", text), text)
        for text in texts:
            notices.warn(f"other {text}")
        assert len([*told.drain()]) == 2 * len(texts)
    assert notices.warnings[: len(texts)] == texts


def test_only_the_warning_of_a_copy_outlasts_a_game() -> None:
    notices = Notices(EventDispatcher())
    notices.warn_about("relays", "no relay")
    notices.warn_of_copy("copied")
    notices.clear()
    assert (notices.warnings, notices.copy_warning) == (("copied",), "copied")
