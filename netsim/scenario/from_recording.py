"""A real evening as a scenario: who did what when, and what went wrong, so that faults can be changed.

The dice are others, so a thrower may have to wait where the real one threw; what cannot be done is refused.
"""

from collections.abc import Iterator, Sequence
from statistics import median

from consensus.crypto.signing import parse_envelope
from consensus.encoding import decode_as
from consensus.protocol.effects import Committed
from netsim.scenario.schema import Scenario, ScenarioError, parse_scenario
from node.analysis.run_summaries import account_of, slow_voters
from node.analysis.sources import Recording, Step, play
from node.game.operations import (
    CreateSession,
    Leave,
    PassDice,
    Ready,
    Reduce,
    Roll,
    Sit,
    TakeDown,
    bets_of,
)
from node.recording.ring_buffer import read_entries
from node.recording.run_summary import NodeReport
from node.replica.effects import Played
from node.replica.mempool import ActionBody, AnyOperation

ACTS_MAX = 20_000
"""Of one scenario: more than an evening of eight players has."""
_WORDS = {
    CreateSession: "open", Sit: "sit", Leave: "leave", Ready: "ready", Roll: "roll",
    PassDice: "pass-dice",
}  # fmt: skip
"""Of operations that say no more than what they are."""


def reenact(name: str, sources: Sequence[Recording]) -> Scenario:
    """Return the scenario of an evening from the recordings of some of its nodes.

    Raises:
        ScenarioError: Nobody did anything in them.
    """
    accounts = [account_of(source) for source in sources]
    known = [account for account in accounts if account.runs]
    acts: list[str] = []
    for source in sources:  # the one who saw most of it
        found = list(_acts(source))
        acts = max(acts, found, key=len)
    if not known or not acts:
        raise ScenarioError(f"there is nothing to do again in {sources[0].where}")
    begin_ms = min(account.runs[0].since_ms for account in known)
    end_ms = max(account.runs[-1].until_ms for account in known)
    count = max(len(account.names) for account in known)
    faults = [fault for account in known for fault in _faults(account, begin_ms)]
    for slot, late_ms in slow_voters(known).items():
        delay = f'delay = "{int(median(late_ms)) // 2}ms"\n'
        faults.append(_fault("spike", 0, end_ms - begin_ms, slot) + delay)
    head = (
        f'name = "{name}"\nabout = "A real evening."\nduration = "{end_ms - begin_ms}ms"\n'
        f'[nodes]\ncount = {count}\n[workload]\nkind = "idle"\n'
    )
    return parse_scenario(head + "".join((*acts[:ACTS_MAX], *faults)), name)


def _acts(source: Recording) -> Iterator[str]:
    """Yield what players did, by the table's own time."""
    first_ms: int | None = None
    block: Committed | None = None
    for told in play(read_entries(source.files)):
        for effect in told.effects if isinstance(told, Step) else ():
            if isinstance(effect, Committed):
                block = effect
            elif isinstance(effect, Played) and block is not None:
                first_ms = block.header.time_ms if first_ms is None else first_ms
                at_ms = block.header.time_ms - first_ms
                for envelope, (player, _, _) in zip(
                    block.body.actions, effect.result.actions, strict=True
                ):
                    body = decode_as(parse_envelope(envelope).payload, ActionBody)
                    for operation in body.operations:
                        for words in _words(operation):
                            yield f'[[act]]\nat = "{at_ms}ms"\nnode = {player}\n{words}'


def _words(operation: AnyOperation) -> Iterator[str]:
    """Yield the acts that an operation is; those of timers and members are not the players'."""
    for bet in bets_of(operation):
        yield f'does = "bet"\nkind = {bet.kind}\nnumber = {bet.number}\nchips = {bet.amount}\n'
    match operation:
        case Reduce(kind=kind, number=number, amount=amount):
            yield f'does = "reduce"\nkind = {kind}\nnumber = {number}\nchips = {amount}\n'
        case TakeDown(kind=kind, number=number):
            yield f'does = "take-down"\nkind = {kind}\nnumber = {number}\n'
        case _ if type(operation) in _WORDS:
            yield f'does = "{_WORDS[type(operation)]}"\n'
        case _:
            pass


def _faults(account: NodeReport, begin_ms: int) -> Iterator[str]:
    """Yield what went wrong at one node."""
    me = account.me
    if me is None:
        return
    for run, later in zip(account.runs, account.runs[1:], strict=False):
        yield _fault("crash", run.until_ms - begin_ms, later.since_ms - run.until_ms, me)
    for since_ms, jump_ms in account.still:
        if jump_ms > 0 and not account.clock:
            yield _fault("pause", since_ms - begin_ms, jump_ms, me)


def _fault(kind: str, at_ms: int, length_ms: int, node: int) -> str:
    return (
        f'[[fault]]\nkind = "{kind}"\nat = "{at_ms}ms"\nfor = "{max(length_ms, 1)}ms"\n'
        f"nodes = [{node}]\n"
    )
