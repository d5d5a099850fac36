"""PROTOCOL 12.1: what a leader puts into a block fits it, and what only a lying leader puts there."""

from collections.abc import Callable

import pytest
from msgspec.structs import replace

from consensus.crypto.signing import Domain, SigningKey, sign_envelope, verify
from consensus.encoding import digest, encode
from consensus.evidence import build_evidence
from consensus.protocol.messages import (
    BODY_BYTES_MAX,
    BlockFlag,
    BlockHash,
    Body,
    Header,
    VoteKind,
    body_hash,
    vote_payload,
)
from consensus.simplex.engine import genesis
from node.game.operations import CreateSession, PlaceBet, Ready, Sit
from node.game.params import CHIPS_MAX, GameParams, JoinRule
from node.game.players import PATIENCE_MS, WORD_MS
from node.game.receipts import ReceiptCode
from node.replica import mempool as waiting
from node.replica.execution import MEMBER_OPERATIONS_MAX, SYSTEM_ITEMS_MAX, Execution, _Change
from node.replica.genesis import Join, MemberKeys
from node.replica.membership import Admit, Membership, SetVote, founder
from node.replica.mempool import (
    OPERATIONS_PER_ACTION_MAX,
    OPERATIONS_PER_BLOCK_MAX,
    Action,
    Mempool,
    sign_action,
)
from node.replica.state import ChainContext, genesis_state

CHAIN = digest("test", b"execution")
PLAYERS = 16
KEYS = [SigningKey(digest("key", bytes((i,)))) for i in range(PLAYERS)]


class Machine:
    """The state machine of one voter, with what it would put into a block of its own."""

    def __init__(
        self,
        players: int,
        items: tuple[bytes, ...] = (),
        *,
        params: GameParams = GameParams(),  # noqa: B008  (it is frozen)
        voters: int = PLAYERS,
        sealed: bool = False,
    ) -> None:
        members = [
            founder(
                KEYS[i].public_key,
                f"player {i}",
                SigningKey(digest("vote", bytes((i,)))).public_key,
                digest("box", bytes((i,))),
                votes=True,
            )
            for i in range(players)
        ]
        terms = ChainContext(CHAIN, params, verify)
        self.pool = Mempool(CHAIN, verify)
        self.pool.prune([0] * players)
        state = genesis_state(terms, Membership.genesis(members, range(min(players, voters))))
        if sealed:
            state = replace(state, place=replace(state.place, flags=BlockFlag.SEAL))
        self.tip = genesis(CHAIN).hash
        self.height = 0
        self.execution = Execution(terms, self.tip, state, self.pool, lambda _state: items)

    def build(self, *actions: Action, time_ms: int = 0) -> tuple[Header, Body]:
        """Make the next block, of these actions and whatever else waits; agreement sees to the rest."""
        for action in actions:
            self.pool.add(action)
        at = self.height + 1
        time_ms = time_ms or at * 1_000
        built = self.execution.build(self.tip, at, time_ms, at)
        body = Body(b"", (), built.system, built.actions)
        roots = (body_hash(body), built.state_root, built.receipts_root)
        place = (1, CHAIN, 0, at, at, time_ms, self.height, self.tip, 0)
        return Header(*place, built.flags, *roots), body

    def judge(self, header: Header, body: Body) -> str | None:
        """Execute a block; a valid one is final at once."""
        name = BlockHash(digest("block", bytes((header.height,))))
        why = self.execution.execute(name, header, body)
        if why is None:
            self.execution.finalize(name)
            self.tip, self.height = name, header.height
        return why


def bet(player: int, seq: int) -> Action:
    operations = (CreateSession(1), Sit(0), PlaceBet(0, 1, 0, 10))
    return sign_action(KEYS[player], CHAIN, player, seq, operations)


@pytest.mark.parametrize("kib", [0, 100, 300, 380])
def test_system_items_go_first_and_leave_actions_only_the_room_behind_them(
    kib: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Real items of this size need a hundred voters; what they say does not matter here.
    monkeypatch.setattr(_Change, "take_item", lambda _change, _item: None)
    items = (bytes(10 << 10),) * (kib // 10)
    bets = [PlaceBet(1023, 255, 255, 2**53 - 1)] * OPERATIONS_PER_ACTION_MAX
    actions = [sign_action(key, CHAIN, player, 1, bets) for player, key in enumerate(KEYS)]
    _, body = Machine(PLAYERS, items).build(*actions)
    assert body.system == items
    assert body.actions
    size = sum(len(one) for one in (*body.system, *body.actions))
    assert size <= BODY_BYTES_MAX


def test_what_an_honest_leader_makes_is_valid() -> None:
    voter = Machine(4)
    assert voter.judge(*Machine(4).build(bet(1, 1), bet(0, 1))) is None


@pytest.mark.parametrize(
    ("lie", "why"),
    [
        (lambda header: replace(header, flags=BlockFlag.SEAL), "flags 1 where 0 belongs"),
        (lambda header: replace(header, flags=BlockFlag.TAIL), "flags 2 where 0 belongs"),
        (lambda header: replace(header, state_root=bytes(32)), "state root differs"),
        (lambda header: replace(header, receipts_root=bytes(32)), "receipts root differs"),
    ],
    ids=["seal", "tail", "state", "receipts"],
)
def test_a_header_says_what_its_block_led_to(lie: Callable[[Header], Header], why: str) -> None:
    header, body = Machine(4).build(bet(0, 1))
    assert Machine(4).judge(lie(header), body) == why


def test_no_leader_plays_an_old_bet_again_nor_one_before_its_turn() -> None:
    voter, first = Machine(4), bet(0, 1)
    header, body = Machine(4).build(first)
    assert voter.judge(header, body) is None
    again = replace(header, height=2, parent_hash=voter.tip)
    assert voter.judge(again, body) == "action 1 of player 0 is not its next"
    early = replace(body, actions=(bet(0, 3).envelope,))
    assert voter.judge(again, early) == "action 3 of player 0 is not its next"


def test_the_players_of_a_block_come_in_its_order() -> None:
    header, body = Machine(4).build(bet(0, 1), bet(1, 1))
    turned = replace(body, actions=body.actions[::-1])
    assert Machine(4).judge(header, turned) == "actions out of order"


def test_a_block_holds_no_more_operations_than_a_voter_can_execute_in_time(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    many = [Ready(0)] * (OPERATIONS_PER_BLOCK_MAX // 4)
    actions = [sign_action(KEYS[0], CHAIN, 0, seq, many) for seq in range(1, 6)]
    monkeypatch.setattr(waiting, "OPERATIONS_PER_BLOCK_MAX", 2 * OPERATIONS_PER_BLOCK_MAX)
    header, body = Machine(4).build(*actions)
    why = f"block of more than {OPERATIONS_PER_BLOCK_MAX} operations"
    assert len(body.actions) == len(actions)
    assert Machine(4).judge(header, body) == why


def test_a_block_holds_no_more_system_items_than_a_voter_can_check_in_time() -> None:
    header, body = Machine(4).build()
    crowded = replace(body, system=(b"\x81\x03",) * (SYSTEM_ITEMS_MAX + 1))
    why = f"{SYSTEM_ITEMS_MAX + 1} system items; the limit is {SYSTEM_ITEMS_MAX}"
    assert Machine(4).judge(header, crowded) == why


def test_who_moves_no_chips_waits_for_what_its_words_cost_and_nobody_else_does() -> None:
    voter = Machine(4)
    idle = 2 * PATIENCE_MS // WORD_MS
    loud = sign_action(KEYS[0], CHAIN, 0, 1, [PlaceBet(0, 1, 0, 10)] * idle)
    leader = Machine(4)
    made = leader.build(loud, bet(1, 1))
    assert leader.judge(*made) is voter.judge(*made) is None
    free_ms = made[0].time_ms + idle * WORD_MS - PATIENCE_MS
    accounts = voter.execution.final.game.accounts
    assert [account.free_ms for account in accounts] == [free_ms, 20, 0, 0]
    early = leader.build(
        sign_action(KEYS[0], CHAIN, 0, 2, [Ready(0)]), bet(1, 2), time_ms=free_ms - 1
    )
    assert early[1].actions == (bet(1, 2).envelope,)
    in_time = leader.build(time_ms=free_ms)
    assert len(in_time[1].actions) == 2
    hurried = replace(in_time[0], time_ms=free_ms - 1)
    assert voter.judge(hurried, in_time[1]) == "player 0 has to wait for 1 ms more"
    assert voter.judge(*in_time) is None


def test_who_has_to_wait_is_no_work_for_the_table_until_then() -> None:
    voter = Machine(4)
    loud = sign_action(KEYS[0], CHAIN, 0, 1, [Ready(0)] * (2 * PATIENCE_MS // WORD_MS))
    assert voter.judge(*Machine(4).build(loud)) is None
    voter.pool.add(sign_action(KEYS[0], CHAIN, 0, 2, [Ready(0)]))
    execution, free_ms = voter.execution, voter.execution.final.game.accounts[0].free_ms
    assert not execution.set_clocks(1, free_ms - 7, 1)
    assert not execution.has_work(voter.tip)
    assert execution.wait_ms() == 7
    assert execution.set_clocks(8, free_ms, 1)
    assert execution.has_work(voter.tip)
    assert execution.wait_ms() is None
    assert not execution.set_clocks(9, free_ms + 1, 1)


@pytest.mark.parametrize("field", ["system", "actions"])
def test_behind_the_seal_of_an_epoch_comes_nothing_but_empty_blocks(field: str) -> None:
    leader, voter = Machine(4, sealed=True), Machine(4, sealed=True)
    header, body = leader.build(bet(0, 1))
    assert (header.flags, body.actions) == (BlockFlag.TAIL, ())
    leader.execution.set_clocks(1, 2**40, 1)
    assert not leader.execution.has_work(leader.tip)
    full = replace(body, **{field: (bet(0, 1).envelope,)})
    assert voter.judge(header, full) == "content behind the seal of an epoch"
    assert voter.judge(header, body) is None


def test_system_items_are_of_a_known_kind_and_in_their_order(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    header, body = Machine(4).build()
    unknown = replace(body, system=(b"\x81\x09",))
    assert Machine(4).judge(header, unknown) == "system item of unknown kind 9"
    monkeypatch.setattr(_Change, "_take_settle", lambda _change, _item: None)
    turned = replace(body, system=(b"\x81\x02", b"\x81\x03"))
    assert Machine(4).judge(header, turned) == "system items out of order"


def test_a_player_says_no_more_about_members_in_one_block_than_is_cheap_to_check() -> None:
    voter = Machine(4)
    wishes = [SetVote(1)] * (MEMBER_OPERATIONS_MAX + 1)
    assert voter.judge(*Machine(4).build(sign_action(KEYS[0], CHAIN, 0, 1, wishes))) is None
    [(_, _, receipts)] = voter.execution.final.result.actions
    assert [one.code for one in receipts] == [0] * MEMBER_OPERATIONS_MAX + [ReceiptCode.OPERATIONS]


@pytest.mark.parametrize(
    ("rule", "player", "code"),
    [
        (JoinRule.CLOSED, 0, ReceiptCode.CLOSED_TABLE),
        (JoinRule.MAJORITY, 3, ReceiptCode.NO_VOTE),
        (JoinRule.MAJORITY, 0, ReceiptCode.JOIN_INVALID),
    ],
)
def test_nobody_comes_to_a_closed_table_nor_by_who_has_no_vote_nor_without_a_request(
    rule: JoinRule, player: int, code: ReceiptCode
) -> None:
    params = GameParams(join_rule=rule)
    voter, leader = (Machine(4, params=params, voters=3) for _ in range(2))
    admit = sign_action(KEYS[player], CHAIN, player, 1, [Admit(b"no request")])
    assert voter.judge(*leader.build(admit)) is None
    [(_, _, [receipt])] = voter.execution.final.result.actions
    assert receipt.code == code


def test_nobody_comes_to_a_table_whose_chips_leave_no_room_for_another_buy_in() -> None:
    params = GameParams(buy_in=CHIPS_MAX // 4, bank=0, join_rule=JoinRule.ANY_VOTER)
    keys = [SigningKey(digest("newcomer", name)) for name in (b"identity", b"vote")]
    newcomer = MemberKeys(keys[0].public_key, keys[1].public_key, digest("box", b"new"), "carla")
    request = sign_envelope(keys[0], Domain.JOIN, CHAIN, encode(Join(bytes(16), newcomer, ())))
    for players, code in ((3, ReceiptCode.DONE), (4, ReceiptCode.TABLE_FULL)):
        voter, leader = (Machine(players, params=params) for _ in range(2))
        admit = sign_action(KEYS[0], CHAIN, 0, 1, [Admit(request)])
        assert voter.judge(*leader.build(admit)) is None
        [(_, _, [receipt])] = voter.execution.final.result.actions
        assert receipt.code == code


def test_evidence_of_an_epoch_that_no_voter_can_look_up_any_more_is_no_item() -> None:
    votes = [
        sign_envelope(KEYS[0], Domain.VOTE, CHAIN, vote_payload(VoteKind.NOTARIZE, 5, 1, about))
        for about in (digest("block", b"a"), digest("block", b"b"))
    ]
    header, body = Machine(4).build()
    late = replace(body, system=(build_evidence(Domain.VOTE, *votes),))
    assert Machine(4).judge(header, late) == "evidence of epoch 5 in epoch 0"
