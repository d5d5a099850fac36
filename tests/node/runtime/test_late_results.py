"""A page can fetch the results of operations for which its request did not wait."""

import trio
import trio.testing

from node.game.operations import Sit
from node.game.receipts import DONE
from node.replica.effects import SubmissionResult
from node.replica.mempool import ACTIONS_AHEAD_MAX
from node.runtime.statistics import RuntimeCounters
from node.runtime.submissions import BRIEF_WAIT_SECONDS, PendingSubmissions


async def test_only_the_latest_late_results_are_kept(
    autojump_clock: trio.testing.MockClock,
) -> None:
    submissions = PendingSubmissions(lambda: None, RuntimeCounters())
    keys = [str(number) for number in range(ACTIONS_AHEAD_MAX + 1)]
    for key in keys:
        with trio.fail_after(BRIEF_WAIT_SECONDS + 0.01):
            assert await submissions.submit([Sit(0)], key) == []
    answers = [
        SubmissionResult(ticket=one.ticket, height=3, receipt=DONE) for one in submissions.take()
    ]
    submissions.answer(answers)
    assert [*submissions.late_results] == keys[1:]
    for key, answer in zip(keys[1:], answers[1:], strict=True):
        assert await submissions.late_results[key]() == [answer]
