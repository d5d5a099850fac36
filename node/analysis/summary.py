"""The evening in a few lines, for a person: what stood still and why, who was away, what was slow."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass
from statistics import median

from node.analysis.run_summaries import LOST, slow_voters
from node.analysis.time_format import clock, lasted, local_time
from node.recording.run_summary import STOPPED, NodeReport, NodeRun, Stall

AWAY_MS_MIN = 2_000
"""A link that is back sooner has hindered nobody."""
END_MS = 60_000
"""Whoever leaves in the last minute leaves with the others."""
BACK_MS = 1_000
"""Stalls that begin so close together are one."""


@dataclass(frozen=True, slots=True, order=True)
class Incident:
    """Something with its time of the day, and the end of it if it lasted: 0 if it has none yet."""

    ms: int
    text: str
    until_ms: int | None = None

    @property
    def line(self) -> str:
        """As people read it."""
        until = (
            ""
            if self.until_ms is None
            else f" to {clock(self.until_ms)}"
            if self.until_ms
            else " on"
        )
        return f"{clock(self.ms)}{until:12}  {self.text}"


@dataclass(frozen=True, slots=True)
class RecordingSummary:
    """What to tell: the head, what happened by the time of the day, what holds for all of it."""

    head: tuple[str, ...]
    happened: tuple["Incident", ...]
    overall: tuple[str, ...]
    unread: tuple[str, ...]
    """What could not be read."""
    is_wrong: bool
    """Whether anything went wrong that was nobody's wish."""

    @property
    def text(self) -> str:
        """All of it, a line each."""
        times = [one.line for one in self.happened]
        fine = () if self.is_wrong or self.happened else ("nothing went wrong",)
        if self.unread and fine:
            fine = ("nothing went wrong in what can be read",)
        return "\n".join((*self.head, *times, *self.overall, *self.unread, *fine))


def tell(accounts: Sequence[NodeReport], live: Sequence[bool]) -> RecordingSummary:
    """Return the story of one or several nodes' accounts; `live` says which of them still run."""
    names = max((account.names for account in accounts), key=len)
    happened: list[Incident] = []
    end_ms = max(account.runs[-1].until_ms for account in accounts)
    # The evening was not ending yet where a stall ended later, or a node started.
    ending_ms = max(
        end_ms - END_MS,
        *(account.runs[-1].since_ms - 1 for account in accounts),
        *(stall.until_ms - 1 for account in accounts for stall in account.stalls if stall.until_ms),
    )
    for account, runs_on in zip(accounts, live, strict=True):
        last_ms = end_ms - END_MS if runs_on else ending_ms
        happened += _of_node(account, _name(names, account.me), last_ms, runs_on=runs_on)
    happened += _stalls(accounts)
    told = {account.me for account in accounts}
    happened += _absences(accounts, names, told)
    overall = (*_slowness(accounts, names), *_faults(accounts, names), *_clocks(accounts, names))
    gaps = tuple(f"unread    {gap}" for account in accounts for gap in account.gaps)
    is_wrong = bool(
        any(
            account.stalls or account.faults or account.halted or account.clock
            for account in accounts
        )
        or any(
            _is_bad(run, is_last=run is account.runs[-1], runs_on=runs_on)
            for account, runs_on in zip(accounts, live, strict=True)
            for run in account.runs
        )
    )
    return RecordingSummary(
        _head(accounts, names), tuple(sorted(happened)), overall, gaps, is_wrong
    )


def _name(names: Sequence[str], slot: int | None) -> str:
    return names[slot] if slot is not None and slot < len(names) else "a newcomer"


def listed(names: Sequence[str]) -> str:
    """Return names as a sentence has them: a, b and c."""
    return " and ".join((", ".join(names[:-1]), names[-1])) if len(names) > 1 else "".join(names)


def _head(accounts: Sequence[NodeReport], names: Sequence[str]) -> tuple[str, ...]:
    newest = max(accounts, key=lambda account: account.height)
    runs = [run for account in accounts for run in account.runs]
    since, until = (
        local_time(min(run.since_ms for run in runs)),
        local_time(max(run.until_ms for run in runs)),
    )
    seen = sorted({_name(names, account.me) for account in accounts})
    voters = listed([names[slot] for slot in newest.voters])
    return (
        f"{since:%a %d %b %Y, %H:%M:%S} to {until:%H:%M:%S}, as the node{'s' * (len(seen) > 1)} "
        f"of {listed(seen)} saw it",
        f"{_rolls(accounts):,} rolls, up to block {newest.height:,}; {newest.needed} of "
        f"{len(newest.voters)} have to agree: {voters}",
    )


def _rolls(accounts: Sequence[NodeReport]) -> int:
    """Return the most rolls seen one after the other from a seat: it may have moved to another folder."""
    seen: list[tuple[NodeReport, int]] = []
    for one in sorted(accounts, key=lambda account: account.runs[0].since_ms):
        before = [
            rolls
            for other, rolls in seen
            if other.me == one.me and other.runs[-1].until_ms <= one.runs[0].since_ms
        ]
        seen.append((one, one.rolls + max(before, default=0)))
    return max(rolls for _, rolls in seen)


def _is_bad(run: NodeRun, *, is_last: bool, runs_on: bool) -> bool:
    return run.end not in {STOPPED, LOST} and not (is_last and runs_on and run.end is None)


def _of_node(
    account: NodeReport, name: str, ending_ms: int, *, runs_on: bool
) -> Iterator[Incident]:
    """Yield how a node's runs ended, and when its computer stood still.

    That a node was stopped as the evening ended is no news.
    """
    for run, later in zip(account.runs, (*account.runs[1:], None), strict=True):
        is_last = later is None and run.until_ms > ending_ms
        if is_last and (run.end == STOPPED or (run.end is None and runs_on)):
            break
        match run.end:
            case end if end == LOST:
                continue
            case None:
                how = "was killed, or its computer lost power, then or later"
            case end if end == STOPPED:
                how = "was stopped"
            case end:
                how = f"ended by a fault ({end})"
        back = (
            "" if later is None else f"; it was back after {lasted(later.since_ms - run.until_ms)}"
        )
        if back and run.end is None:  # all that is known is when it last recorded something
            back += " at most"
        yield Incident(run.until_ms, f"{name}'s node {how}{back}")
    for since_ms, jump_ms in account.still:
        if jump_ms < 0:
            yield Incident(since_ms, f"{name}'s clock was set back by {lasted(-jump_ms)}")
        elif account.clock:  # it is wrong by what the others' say
            yield Incident(since_ms, f"{name}'s clock was set ahead by {lasted(jump_ms)}")
        else:
            still = (
                f"{name}'s computer slept, or its node was held up, for {lasted(jump_ms)} or more"
            )
            yield Incident(since_ms, still)
    if account.halted:
        yield Incident(account.runs[-1].until_ms, f"{name}'s node halted: {account.halted}")


def _stalls(accounts: Sequence[NodeReport]) -> Iterator[Incident]:
    """Yield each time without a block once, by the node that knows best whom it waited for.

    That is none that stood still itself meanwhile.
    """
    groups: list[list[tuple[Stall, int, bool]]] = []
    for account in accounts:
        for stall in account.stalls:
            end_ms = stall.until_ms or account.runs[-1].until_ms
            was_awake = not any(
                since_ms < end_ms and stall.since_ms < since_ms + jump_ms + BACK_MS
                for since_ms, jump_ms in account.still
            )
            for group in groups:
                if any(
                    stall.since_ms < other_end_ms + BACK_MS and other.since_ms < end_ms + BACK_MS
                    for other, other_end_ms, _ in group
                ):
                    group.append((stall, end_ms, was_awake))
                    break
            else:
                groups.append([(stall, end_ms, was_awake)])
    for group in groups:
        stall, end_ms, _ = max(
            group,
            key=lambda one: (
                one[2],
                one[0].reasons.most_common(1)[0][0][1],
                one[1] - one[0].since_ms,
            ),
        )
        ((text, _), _) = stall.reasons.most_common(1)[0]
        until_ms = 0 if stall.until_ms is None else end_ms
        yield Incident(stall.since_ms, f"nothing became final: {text}", until_ms)


def _absences(
    accounts: Sequence[NodeReport], names: Sequence[str], told: set[int | None]
) -> Iterator[Incident]:
    """Yield when somebody was away of whom there is no recording here."""
    end_ms = max(account.runs[-1].until_ms for account in accounts)
    for slot in range(len(names)):
        if slot in told:
            continue
        seen = max((account.away.get(slot, []) for account in accounts), key=len)
        for since_ms, until_ms in seen:
            if until_ms is None and since_ms < end_ms - AWAY_MS_MIN:  # not only as all stopped
                yield Incident(since_ms, f"{names[slot]} went, and was not back by the end")
            elif until_ms is not None and until_ms - since_ms >= AWAY_MS_MIN:
                # Who falls silent is missed only after some seconds.
                away = f"{names[slot]} was away for {lasted(until_ms - since_ms)} or more"
                yield Incident(since_ms, away)


def _slowness(accounts: Sequence[NodeReport], names: Sequence[str]) -> Iterator[str]:
    slowest = max(accounts, key=lambda account: account.slow_rounds)
    if slowest.slow_rounds:
        waits = [f"{many} for {names[slot]}" for slot, many in slowest.slow.most_common()]
        whom = f", {listed(waits)}" if waits else ""
        yield f"slow      {slowest.slow_rounds} {'round' if slowest.slow_rounds == 1 else 'rounds'} took more than a second{whom}"
    for slot, late_ms in slow_voters(accounts).items():
        after = lasted(int(median(late_ms)))
        yield f"slow      {names[slot]}'s node answered after {after}, at {len(late_ms)} blocks"


def _faults(accounts: Sequence[NodeReport], names: Sequence[str]) -> Iterator[str]:
    counts: Counter[tuple[int, str]] = Counter()
    for account in accounts:
        counts |= account.faults
    for slot in sorted({slot for slot, _ in counts}):
        own = Counter({fault: many for (peer, fault), many in counts.items() if peer == slot})
        ((most, _),) = own.most_common(1)
        often = "once" if own.total() == 1 else f"{own.total()} times"
        mostly = "" if len(own) == 1 else "mostly "
        yield f"fault     {_name(names, slot)}'s node broke a rule {often}: {mostly}{most}"


def _clocks(accounts: Sequence[NodeReport], names: Sequence[str]) -> Iterator[str]:
    for account in accounts:
        if account.clock:
            yield f"clock     {_name(names, account.me)}: {account.clock}"


def plain(story: RecordingSummary) -> Mapping[str, object]:
    """Return the story as JSON holds it."""
    return {
        "head": list(story.head),
        "happened": [asdict(one) for one in story.happened],
        "overall": [*story.overall, *story.unread],
        "is_wrong": story.is_wrong,
    }
