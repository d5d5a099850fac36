"""The simulator rejects replicas that take a step which the specification forbids."""

from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from consensus.encoding import encode
from consensus.protocol.effects import BlockLogged, FinalLogged, VoteLogged
from consensus.protocol.messages import NO_DIGEST, BlockFlag, Header, VoteKind, block_hash
from netsim.checkers.conformance import Conformance, EpochState, StepError
from tests.planted.bugs import BUGS, search_for_bug

NOTARIZE, NULLIFY, FINALIZE = VoteKind.NOTARIZE, VoteKind.NULLIFY, VoteKind.FINALIZE
HONEST = (0, 1, 2)
"""Host 3 is Byzantine, so the votes of two honest hosts complete a quorum."""


@pytest.fixture
def table() -> Conformance:
    conformance = Conformance(byzantine=(3,))
    conformance.enter_epoch(0, range(4), 3)
    return conformance


def block(view: int, parent: BlockLogged | None = None, **fields: Any) -> BlockLogged:
    """Return a block of epoch 0. `fields` replaces fields of its header."""
    height = parent.height + 1 if parent else 1
    parent_view, parent_hash = (parent.view, parent.hash) if parent else (0, NO_DIGEST)
    header = Header(
        1, NO_DIGEST, 0, view, height, 0, parent_view, parent_hash, 0, 0, *[NO_DIGEST] * 3
    )
    data = encode(replace(header, **fields))
    return BlockLogged(hash=block_hash(data), height=height, view=view, header=data, body=b"")


def vote(kind: VoteKind, subject: BlockLogged | int) -> VoteLogged:
    view, digest = (
        (subject, NO_DIGEST) if isinstance(subject, int) else (subject.view, subject.hash)
    )
    return VoteLogged(kind=kind, epoch=0, view=view, digest=digest, envelope=b"")


def final(record: BlockLogged) -> FinalLogged:
    return FinalLogged(height=record.height, view=record.view, hash=record.hash, certificate=b"")


def certify(table: Conformance, kind: VoteKind, subject: BlockLogged | int) -> None:
    """Let hosts 0 and 1 store a vote, together with its block."""
    blocks = [] if isinstance(subject, int) else [subject]
    for host in HONEST[:2]:
        table.store(host, [*blocks, vote(kind, subject)])


@pytest.mark.slow
@pytest.mark.simulation
@pytest.mark.parametrize(
    ("name", "step"),
    [
        ("vote-sent-early", "send "),
        ("draft-leaks-vote", "send "),
        ("finalize-nullified", "sign finalize"),
        ("early-reveal", "reveal"),
    ],
)
def test_bug_in_the_real_code_leads_to_a_forbidden_step(name: str, step: str) -> None:
    [bug] = [bug for bug in BUGS if bug.name == name]
    assert f"took the step '{step}" in search_for_bug(bug).text


FIRST, SEAL = block(1), block(1, flags=BlockFlag.SEAL)


@pytest.mark.parametrize(
    ("parent", "child", "requirement"),
    [
        (FIRST, block(1, time_ms=1), "I1 .* no other block"),
        (FIRST, block(2, SEAL), "I4 .* certified block"),
        (FIRST, block(3, FIRST, parent_view=2), "I4 .* certified block"),
        (FIRST, block(2), "I4 .* is nullified"),
        (FIRST, block(2, FIRST, flags=BlockFlag.TAIL), "I4 .* tail block"),
        (SEAL, block(2, SEAL), "I4 .* tail block"),
    ],
    ids=["rival", "uncertified", "wrong parent view", "skip", "early tail", "after seal"],
)
def test_vote_to_notarize_a_block_that_may_not_follow_is_rejected(
    table: Conformance, parent: BlockLogged, child: BlockLogged, requirement: str
) -> None:
    certify(table, NOTARIZE, parent)
    with pytest.raises(StepError, match=requirement):
        table.store(0, [child, vote(NOTARIZE, child)])


def test_finalize_vote_needs_a_notarization_and_excludes_a_nullify_vote(table: Conformance) -> None:
    table.store(2, [FIRST, vote(NOTARIZE, FIRST)])
    with pytest.raises(StepError, match="I3 "):
        table.store(2, [vote(FINALIZE, FIRST)])
    table.store(0, [vote(NOTARIZE, FIRST), vote(FINALIZE, FIRST)])
    table.restart(0)
    with pytest.raises(StepError, match="I2 "):
        table.store(0, [vote(NULLIFY, 1)])


def test_host_may_report_once_a_quorum_has_finalized_and_reveal_once_it_has_stored_that(
    table: Conformance,
) -> None:
    second = block(2, FIRST)
    certify(table, NOTARIZE, FIRST)
    certify(table, NOTARIZE, second)
    with pytest.raises(StepError, match="G5 "):
        table.report(2, FIRST.hash)
    certify(table, FINALIZE, second)
    table.report(2, FIRST.hash)
    with pytest.raises(StepError, match="reveal "):
        table.reveal(2, FIRST.hash)
    table.store(2, [final(second)])  # as after a state sync
    table.reveal(2, FIRST.hash)


def test_host_that_lost_records_stays_bound_only_by_votes_that_it_kept_or_sent(
    table: Conformance,
) -> None:
    certify(table, NOTARIZE, FIRST)
    for host in HONEST:
        table.store(host, [vote(NULLIFY, 1)])
    table.send([0], vote(NULLIFY, 1))
    for host, records in enumerate([[], [vote(NULLIFY, 1)], []]):
        table.replace_disk(host, records)
        table.restart(host)
    for host in (0, 1):
        with pytest.raises(StepError, match="I2 "):
            table.store(host, [vote(FINALIZE, FIRST)])
    table.store(2, [vote(FINALIZE, FIRST)])


def finalize_long_chain(table: Conformance, length: int) -> None:
    chain = [FIRST]
    while len(chain) < length:
        chain.append(block(len(chain) + 1, chain[-1]))
    for record in chain:
        certify(table, NOTARIZE, record)
    certify(table, FINALIZE, chain[-1])
    for record in chain:
        table.report(2, record.hash)


def skip_many_views(table: Conformance, length: int) -> None:
    for view in range(1, length + 1):
        certify(table, NOTARIZE, block(view))
        certify(table, NULLIFY, view)


@pytest.mark.parametrize("run", [finalize_long_chain, skip_many_views])
def test_checks_grow_linearly_with_the_number_of_open_views(
    table: Conformance, run: Callable[[Conformance, int], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    lookups, has = 0, EpochState.has

    def count_lookup(state: EpochState, *fact: Any) -> Any:
        nonlocal lookups
        lookups += 1
        return has(state, *fact)

    monkeypatch.setattr(EpochState, "has", count_lookup)
    run(table, 300)
    assert 300 < lookups < 300 * 100
