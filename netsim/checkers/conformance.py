"""Check that simulated replicas take only the steps that `specification.py` allows.

`EpochState` evaluates the specification on concrete hosts and blocks, without a solver.
`Conformance` translates what the honest hosts of a table store, send and report into its steps.
"""

# ruff: noqa: D102  (`specification.State` documents the operators)

from collections import defaultdict
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TypeAlias

from consensus.encoding import decode_as
from consensus.protocol.effects import BlockLogged, FinalLogged, LogRecord, VoteLogged
from consensus.protocol.messages import BlockFlag, Certificate, Header, VoteKind, VotePayload
from netsim.checkers.specification import (
    DISK,
    FINAL,
    FINALIZE,
    MEMORY,
    NOTARIZE,
    NULLIFY,
    SENT,
    STEPS,
    VOTES,
    Formula,
    Step,
    is_certified,
)

_KINDS: dict[int, str] = {
    VoteKind.NOTARIZE: NOTARIZE,
    VoteKind.NULLIFY: NULLIFY,
    VoteKind.FINALIZE: FINALIZE,
}


class StepError(AssertionError):
    """The specification forbids a step. The first word of the message names the invariant."""


@dataclass(eq=False, slots=True, repr=False)
class Block:
    """A block in the tree of an epoch. It has no parent until its header is known."""

    view: int
    hash: bytes
    parent: Block | None = None
    flags: int = BlockFlag.PLAIN
    children: list[Block] = field(default_factory=list)


Subject: TypeAlias = Block | int
Vote: TypeAlias = VoteLogged | VotePayload | Certificate


class EpochState:
    """One epoch of a simulated run, as a concrete state of the formal specification.

    It holds the blocks, and facts such as which host has cast which vote. The amortized cost of
    checking one step of the specification does not grow with the number of blocks or skipped views.
    """

    def __init__(
        self,
        validators: Sequence[int],
        quorum: int,
        byzantine: Collection[int],
        steps: Mapping[str, Step] = STEPS,
    ) -> None:
        """Create an epoch in which no host has voted yet.

        `validators` and `byzantine` are host indices.
        """
        self.validators, self.quorum, self.steps = validators, quorum, steps
        self.is_byzantine = byzantine.__contains__
        self.root = Block(0, b"")
        self.facts: dict[tuple[str, str, int], set[Subject]] = defaultdict(set)
        """The facts of the formal specification, such as the votes that each host has cast.

        The key is (place, kind of fact, host), where the place is memory, disk or sent. The value
        holds the blocks or views that those facts are about.
        """
        self._blocks: dict[int, dict[bytes, Block]] = defaultdict(dict)  # by view and hash
        self._witnesses: dict[Block, Block] = {}  # the last result of `some_extension`
        self._first_uncertified: dict[tuple[str, int], int] = {}  # by kind and lower view

    def block(self, view: int, hash_: bytes) -> Block:
        """Return the block with this view and hash, and add it if it is new."""
        blocks = self._blocks[view]
        if hash_ not in blocks:
            blocks[hash_] = Block(view, hash_)
        return blocks[hash_]

    def add_block(self, view: int, hash_: bytes, parent: Block, flags: int) -> Block:
        """Record a block's header, and return the block."""
        block = self.block(view, hash_)
        block.parent, block.flags = parent, flags
        parent.children.append(block)
        return block

    def take(self, name: str, host: int, subject: Subject) -> None:
        """Apply the specification's step `name` to `host`, after checking the step's conditions.

        A step, such as casting a vote, is recorded as a fact about `subject`, a block or a view.
        Nothing happens if that fact is already recorded for the host. Raises `StepError` if a
        condition is false.
        """
        step = self.steps[name]
        held = self.facts[step.place, step.kind, host]
        if subject in held:
            return
        for condition in step.conditions:
            if not condition.holds(self, host, subject):
                view = subject.view if isinstance(subject, Block) else subject
                raise StepError(
                    f"{condition.rule} host {host} took the step '{name}' in view {view}, which "
                    f"requires that {condition.text}"
                )
        held.add(subject)

    def crash(self, host: int) -> None:
        """Model a crash: a host keeps only the votes and final blocks that are on its disk."""
        for kind in (*VOTES, FINAL):
            self.facts[MEMORY, kind, host] = self.facts[DISK, kind, host].copy()

    def view(self, block: Block) -> int:
        return block.view

    def parent(self, block: Block) -> Block:
        return block.parent or block

    def extends(self, block: Block, ancestor: Block) -> bool:
        while block is not ancestor and block.parent is not None:
            block = block.parent
        return block is ancestor

    def is_seal(self, block: Block) -> bool:
        return block.flags == BlockFlag.SEAL

    def is_tail(self, block: Block) -> bool:
        return block.flags == BlockFlag.TAIL

    def has(self, place: str, kind: str, host: int, subject: Subject) -> Formula:
        return subject in self.facts[place, kind, host]

    def all_of(self, *formulas: Formula) -> Formula:
        return all(formulas)

    def any_of(self, *formulas: Formula) -> Formula:
        return any(formulas)

    def no(self, formula: Formula) -> Formula:
        return not formula

    def some_node(self, holds: Callable[[int], Formula]) -> Formula:
        return self.any_of(*map(holds, self.validators))

    def some_quorum(self, holds: Callable[[int], Formula]) -> Formula:
        return sum(map(holds, self.validators)) >= self.quorum

    def some_block(self, holds: Callable[[Block], Formula]) -> Formula:
        return self.any_of(*(self.some_block_in(view, holds) for view in self._blocks))

    def some_block_in(self, view: int, holds: Callable[[Block], Formula]) -> Formula:
        return self.any_of(*map(holds, self._blocks[view].values()))

    def some_extension(self, block: Block, holds: Callable[[Block], Formula]) -> Formula:
        # One finalization can make thousands of ancestors final, so it is noted for all of them.
        if holds(self._witnesses.get(block, block)):
            return True
        extensions = [block]
        for extension in extensions:  # breadth first
            if holds(extension):
                ancestor = extension
                while ancestor is not block:
                    ancestor = self.parent(ancestor)
                    self._witnesses[ancestor] = extension
                return True
            extensions += extension.children
        return False

    def all_certified_between(self, kind: str, low: int, high: int) -> Formula:
        # A view stays certified, so the search resumes where the last one for `low` ended.
        view = self._first_uncertified.get((kind, low), low + 1)
        while view < high and is_certified(self, kind, view):
            view += 1
            self._first_uncertified[kind, low] = view
        return view >= high


class Conformance:
    """Checks that the honest hosts of one table follow the formal consensus specification.

    Each method translates something that a host did, such as storing a vote, into steps of the
    specification. It raises `StepError` if the specification forbids one of these steps.
    """

    def __init__(self, byzantine: Collection[int]) -> None:
        """Create a checker that knows no epoch yet. The hosts in `byzantine` are not checked."""
        self._byzantine = byzantine
        self._epochs: dict[int, EpochState] = {}
        self._blocks: dict[bytes, tuple[EpochState, Block]] = {}  # stored blocks, by hash

    def enter_epoch(self, epoch: int, hosts: Sequence[int], quorum: int) -> None:
        """Record the validators' hosts and the quorum size of an epoch, unless they are known."""
        if epoch not in self._epochs:
            self._epochs[epoch] = EpochState(hosts, quorum, self._byzantine)

    def store(self, host: int, records: Sequence[LogRecord]) -> None:
        """Check the votes and final blocks that `host` stores in one atomic write.

        The checker does not see a host sign a vote, so it treats storing the vote as signing it.
        """
        for record in records:
            if isinstance(record, BlockLogged) and record.hash not in self._blocks:
                self._add_block(record.hash, decode_as(record.header, Header))
        for record in records:
            if isinstance(record, VoteLogged):
                state, kind, subject = self._fact_of(record)
                state.take(f"sign {kind}", host, subject)
                state.take(f"store {kind}", host, subject)
            elif isinstance(record, FinalLogged):
                # After a state sync, one record stands for the block's ancestors too.
                state, block = self._stored_block(host, record.hash)
                while block.parent is not None and not state.has(DISK, FINAL, host, block):
                    state.take("commit", host, block)
                    state.take("store final", host, block)
                    block = block.parent

    def send(self, signers: Sequence[int], vote: Vote) -> None:
        """Check that each honest signer may send this vote, alone or inside a certificate."""
        state, kind, subject = self._fact_of(vote)
        for host in signers:
            if host not in self._byzantine:
                state.take(f"send {kind}", host, subject)

    def report(self, host: int, hash_: bytes) -> None:
        """Check that a host may report a block as final."""
        state, block = self._stored_block(host, hash_)
        state.take("commit", host, block)
        state.take("report", host, block)

    def reveal(self, host: int, close_hash: bytes) -> None:
        """Check that `host` may reveal its dice shares for a roll.

        `close_hash` is the hash of the block that closed betting for that roll.
        """
        state, block = self._stored_block(host, close_hash, "reveal")
        state.take("reveal", host, block)

    def restart(self, host: int) -> None:
        """Record that a host has crashed, and keeps only the votes and final blocks on its disk."""
        for state in self._epochs.values():
            state.crash(host)

    def replace_disk(self, host: int, records: Sequence[LogRecord]) -> None:
        """Record that the disk of a stopped host now holds only `records`.

        The formal specification has no step that loses stored data, so the safety proof does not
        cover this case. The host must still not contradict votes that it has sent (PROTOCOL 9.2).
        It may contradict lost votes that it is not known to have sent. The checker still counts
        those toward quorums, because a certificate that contains one may be in transit.
        """
        kept = {self._fact_of(record) for record in records if isinstance(record, VoteLogged)}
        for state in self._epochs.values():
            state.facts[DISK, FINAL, host].clear()
            for kind in VOTES:
                stored, sent = state.facts[DISK, kind, host], state.facts[SENT, kind, host]
                lost = {subject for subject in stored - sent if (state, kind, subject) not in kept}
                stored -= lost
                sent |= lost
        self.store(host, [record for record in records if isinstance(record, FinalLogged)])

    def _add_block(self, hash_: bytes, header: Header) -> None:
        state = self._epochs[header.epoch]
        parent = state.root
        if header.parent_view:
            parent = state.block(header.parent_view, header.parent_hash)
        self._blocks[hash_] = state, state.add_block(header.view, hash_, parent, header.flags)

    def _stored_block(self, host: int, hash_: bytes, rule: str = "G5") -> tuple[EpochState, Block]:
        if hash_ not in self._blocks:
            raise StepError(f"{rule} host {host} treats a block as final that no host has stored")
        return self._blocks[hash_]

    def _fact_of(self, vote: Vote) -> tuple[EpochState, str, Subject]:
        state, kind = self._epochs[vote.epoch], _KINDS[vote.kind]
        return state, kind, vote.view if kind == NULLIFY else state.block(vote.view, vote.digest)
