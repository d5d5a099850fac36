"""A node checks the state that earlier validators have certified (PROTOCOL 10.1)."""

from collections.abc import Callable
from functools import partial
from typing import get_args, override

import cbor2
import pytest
from msgspec.structs import astuple, replace

from consensus.beacon.state import PendingRoll, _DealerState
from consensus.encoding import INT_MAX, DecodeError, digest, encode
from consensus.light_client import FinalHeader
from consensus.protocol.effects import Halt
from consensus.protocol.messages import (
    BLOCK_TIME_MS_MAX,
    Anchor,
    BlockFlag,
    FrameType,
    Header,
    Status,
    block_hash,
    frame,
)
from netsim.byzantine.false_states import FORGERS, YEAR_MS, Handover
from netsim.byzantine.former_house import FalseHistory
from netsim.scenario.cheats import StatePart
from node.game.craps.bets import CrapsBet
from node.game.game_clock import GameClock
from node.game.operations import CreateSession, PlaceBet, Roll, Sit
from node.game.params import CHIPS_MAX, PLAYERS_MAX, JoinRule
from node.game.pause import Pause
from node.game.players import HISTORY_ROLLS
from node.game.receipts import DONE, BlockResult, ReceiptCode
from node.game.rules import NO_BET, BetKey
from node.game.seat import Seat
from node.game.session import CROWD_MS_MAX, GameSession, Phase
from node.game.state import GameState
from node.replica import replica as replica_module, state_check, state_sync
from node.replica.effects import Submission
from node.replica.epoch_change import build_epoch_change
from node.replica.genesis import MemberKeys
from node.replica.key_binding import BoundKeys, bind_keys
from node.replica.membership import (
    APPROVALS_PER_VALIDATOR,
    HALL_REQUESTS_MAX,
    TABLE_VALIDATORS_MAX,
    Approval,
    EndGame,
    JoinRequest,
    Member,
    Remove,
    RenewEpoch,
    SetVote,
    new_member,
)
from node.replica.replica import Replica
from node.replica.state import ChainState, receipts_root
from node.replica.state_check import MOVES_MAX, check_descent
from node.replica.state_sync import ServedState
from tests.harness.craps_cluster import CRAPS, SCRIPTED_PARAMS, CrapsCluster, wait

BEN, ANNA, CARLA = range(3)
"""Ben runs the table alone, Anna downloads its state, and Carla is away."""
Forge = Callable[[Handover], None]

REASONS: dict[StatePart, str] = {
    "epoch": "a block of epoch 0 has a state of epoch 2",
    "validators": "other validators than those of epoch 1",
    "validators-without-seal": "other validators than those of epoch 0",
    "height": "not at the height",
    "flags": "not at the height",
    "leader-seed": "not at the height",
    "secrets": "starts with dice secrets",
    "consensus-key": "member 1 has keys that it has not signed",
    "dealing-key": "member 1 has keys that it has not signed",
    "next-consensus-key": "member 1 has keys that it has not signed",
    "next-dealing-key": "member 1 has keys that it has not signed",
    "first-keys": "member 1 has keys that it has not signed",
    "previous-keys": "member 1 has keys that it has not signed",
    "identity": "member 1 has been replaced",
    "motion": "starts with approvals",
    "admission": "starts with approvals",
    "absence-report": "starts with approvals or reports",
    "wish-to-vote": "a validator that is due to lose its vote",
    "vote-requests": "member 1 must wait longer for a vote",
    "epoch-start": "a false start time",
    "rate-limit": "member 1 must wait longer to act",
    "sequence-number": "actions of member 1 could be executed a second time",
    "timers": "an impossible counter",
    "pause": "paused by nobody",
    "ledger": "do not add up",
}


def house_table(newcomers: int = 2) -> CrapsCluster:
    """Return a table that Ben has run alone, and at which Anna has two sessions to choose from."""
    table = CrapsCluster(1, seed=1, newcomers=newcomers, damaged=[ANNA])  # She leaves its chain.
    for newcomer in range(1, 1 + newcomers):
        table.join(newcomer)
    for operation in CreateSession(CRAPS), CreateSession(CRAPS), Sit(0):
        assert not table.submit_and_wait(ANNA, operation).code
    assert table.submit_and_wait(ANNA, PlaceBet(0, CrapsBet.PASS, 0, 10)) == DONE
    wait(table, 1_000)
    for away in range(CARLA, 1 + newcomers):
        table.network.crash(away)
    return table


def offer(table: CrapsCluster, history: FalseHistory) -> str:
    """Let Anna download the state, and return why her node halts, or ""."""
    anna = table.replicas[ANNA]
    history.announce()
    wait(table, 1_000)
    return anna.status().halted


def halt_reason(forge: Forge) -> str:
    table = house_table()
    reason = offer(table, FalseHistory(table, ANNA, forge))
    assert bool(reason) == table.replicas[ANNA].is_record_false == (not table.state_synced)
    return reason


def test_handover_without_a_false_part_is_adopted() -> None:
    table = house_table()
    assert offer(table, FalseHistory(table, ANNA, lambda _handover: None)) == ""
    assert table.state_synced == [ANNA]
    assert table.replicas[ANNA].is_validator


@pytest.mark.parametrize("part", get_args(StatePart))
def test_node_halts_at_a_state_with_a_false_part(part: StatePart) -> None:
    assert REASONS[part] in halt_reason(FORGERS[part])


def session(handover: Handover) -> GameSession:
    return handover.game._writable_session(0)


def assigning(part_of: Callable[[Handover], object]) -> Callable[..., Forge]:
    """Return a function that makes a forgery from new values for the fields of one part."""

    def with_fields(**fields: object) -> Forge:
        def forge(handover: Handover) -> None:
            for name, value in fields.items():
                setattr(part_of(handover), name, value)

        return forge

    return with_fields


in_session = assigning(session)
in_membership = assigning(lambda handover: handover.membership)
in_beacon = assigning(lambda handover: handover.beacon)
in_account = assigning(lambda handover: handover.account)


def mid_epoch(forge: Forge) -> Forge:
    """Return a forgery of an ordinary block's state, at which Ben is still the only validator."""

    def forge_without_seal(handover: Handover) -> None:
        handover.membership.validator_slots = (BEN,)
        handover.undo_seal()
        forge(handover)

    return forge_without_seal


def give_carla_a_planted_key(handover: Handover) -> None:
    keys = replace(handover.membership.members[CARLA].keys, dealing_key=bytes(32))
    handover.change(CARLA, next_keys=keys)


def copy_annas_key(handover: Handover) -> None:
    """Ben's accomplice binds Anna's consensus key, which would be listed twice at the next seal."""
    key = handover.accomplice
    public = handover.member.consensus_key, bytes(32)
    keys = BoundKeys(*public, bind_keys(key, *public))
    handover.change(CARLA, identity=key.public_key, keys=keys, next_keys=keys)


def hide_previous_validator(handover: Handover) -> None:
    handover.change(BEN, previous_keys=())


def repeat_serial(handover: Handover) -> None:
    session(handover).serial = handover.game.session_in(1).serial


def empty_the_bank(handover: Handover) -> None:
    handover.account.chips += handover.game.bank
    handover.game.treasury.bank = 0


def add_empty_bet(handover: Handover) -> None:
    session(handover).writable_seat(0).bets[BetKey(CrapsBet.FIELD, 0)] = NO_BET
    handover.account.open_bets += 1


def delay_game(handover: Handover) -> None:
    handover.game.time_ms -= 1


def resume_later(handover: Handover) -> None:
    handover.game.pause = Pause(resumed_ms=handover.position.time_ms + 1)


def add_sessions(handover: Handover) -> None:
    for slot in range(2, handover.game.params.max_sessions + 1):
        handover.game._put_session(slot, None)


def request_without_approver(handover: Handover) -> None:
    handover.membership.join_requests = (JoinRequest(handover.member, ()),)


def requesting(*, is_signed: bool = True, **fields: object) -> Forge:
    """Return a forgery with a join request, which a valid block can then approve by its id."""

    def forge(handover: Handover) -> None:
        key = handover.accomplice
        public = key.public_key, bytes(32)
        binding = bind_keys(key, *public) if is_signed else handover.member.keys.binding
        applicant = new_member(MemberKeys(key.public_key, *public, "Dev", binding), votes=False)
        handover.membership.join_requests = (JoinRequest(replace(applicant, **fields), (BEN,)),)

    return mid_epoch(forge)


def with_phone(forge: Callable[[Handover, int], None]) -> Forge:
    """Return a forgery that seats a phone, and then calls `forge` with its slot."""

    def forge_with_phone(handover: Handover) -> None:
        key = handover.accomplice.public_key
        phone = new_member(MemberKeys(key, key, bytes(32), "Dev", b""), votes=False)
        handover.game.admit(0)
        forge(handover, handover.membership._add(replace(phone, guest=1)))

    return mid_epoch(forge_with_phone)


def hand_over_bens_chips(handover: Handover, phone: int) -> None:
    handover.game.accounts[phone].bought_in = handover.game._writable_account(BEN).handed_over = 5


def overflow_buy_ins(handover: Handover, phone: int) -> None:
    """The next rebuy would make the victim's account undecodable."""
    handover.membership._remove([phone])
    handover.game.accounts[phone].handed_over = CHIPS_MAX - handover.account.bought_in
    handover.account.bought_in = CHIPS_MAX


def claim_phones_seat(handover: Handover, phone: int) -> None:
    handover.game.apply(BEN, Sit(0), 0)
    session = handover.game._writable_session(0)
    session.writable_seat(session.seat_of[BEN]).earlier = (phone,)


def give_phone_bens_key(handover: Handover, phone: int) -> None:
    """After the next seal, the previous validators would have one key twice."""
    handover.change(phone, previous_keys=(handover.membership.members[BEN].keys,))


def add_previous_validators(table: CrapsCluster, handover: Handover) -> None:
    for number in range(TABLE_VALIDATORS_MAX + 1):
        key = table._make_signer(digest("computer", bytes([number])))
        public = key.public_key, bytes(32)
        keys = MemberKeys(key.public_key, *public, f"Dev {number}", bind_keys(key, *public))
        computer = new_member(keys, votes=False)
        handover.game.admit(0)
        handover.membership._add(replace(computer, previous_keys=(computer.keys,)))


def leave_bets_in_open_session(handover: Handover) -> None:
    """A new session could take its slot, and the bets would vanish from the ledger."""
    session(handover).phase = Phase.OPEN


def start_window_without_bets(handover: Handover) -> None:
    handover.game._writable_session(1).phase = Phase.BETTING


class SeatWithRepeatedBets(Seat):
    """It decodes like a true seat, so the node's next snapshot would have another root."""

    @override
    def leaf(self) -> bytes:
        *fields, bets = cbor2.loads(super().leaf())
        return cbor2.dumps([*fields, 2 * bets])


def repeat_bets(handover: Handover) -> None:
    seat = session(handover).writable_seat(0)
    session(handover).seats[0] = SeatWithRepeatedBets(*astuple(seat))


def play_too_many_hands(handover: Handover) -> None:
    handover.game.clock = GameClock(hands=INT_MAX)


def close_roll(handover: Handover, *, number: int = 0, blocks_later: int = 0) -> None:
    handover.beacon.next_roll = 1
    height = handover.position.height + blocks_later
    handover.beacon.pending = (PendingRoll(number, height, bytes(32), ()),)
    handover.closed = {number: ()}


def deal_too_often(handover: Handover) -> None:
    handover.beacon._set_slot(0, _DealerState(INT_MAX, 0, ()), ())


def repeat_pauser(handover: Handover) -> None:
    handover.game.pause = Pause(pausers=(BEN, BEN))


def repeat_request(handover: Handover) -> None:
    requesting()(handover)
    handover.membership.join_requests *= HALL_REQUESTS_MAX + 1


RELATIVES: dict[str, tuple[Forge, str]] = {
    "another computer's key": (give_carla_a_planted_key, "member 2 has keys that it has not"),
    "a copied key": (copy_annas_key, "member 2 has the consensus key of another member"),
    "a hidden validator": (hide_previous_validator, "other validators than those of epoch 0"),
    "a due renewal": (in_membership(_must_renew=True), "due to end as it starts"),
    "a due end": (in_membership(_must_end=True), "due to end as it starts"),
    "a convicted validator": (lambda h: h.change(ANNA, offence=1), "due to lose its vote"),
    "an absent newcomer": (lambda h: h.change(ANNA, dropped=1), "due to lose its vote"),
    "a bet without a stake": (add_empty_bet, "shooter or bet"),
    "the table's vote requests": (in_membership(_vote_owed_ms=2**60), "are held off"),
    "a phone with a vote": (lambda h: h.change(ANNA, guest=1), "member 1 is a phone with a vote"),
    "a name twice": (lambda h: h.change(CARLA, nickname="Player 1"), "the same name"),
    "another name": (lambda h: h.change(CARLA, nickname="Dev"), "member 2 has been replaced"),
    "an unknown sponsor": (lambda h: h.change(CARLA, sponsor=(3,)), "does not exist"),
    "equal dice": (repeat_serial, "the same serial number"),
    "too many sessions": (add_sessions, "more than 100 sessions"),
    "too many rolls": (in_session(rolls=2**62), "an impossible counter"),
    "a later serial": (in_session(serial=2**62), "an impossible counter"),
    "no shooter": (in_session(dice=2**40), "an impossible counter"),
    "no creator": (in_session(creator=3), "an impossible counter"),
    "a quick roll": (in_session(is_quick=True), "an impossible counter"),
    "an endless window": (in_session(crowd_ms=CROWD_MS_MAX + 1), "an impossible counter"),
    "a malformed session": (in_session(game=-1), "the state is malformed"),
    "too many actions": (in_account(seq=2**62), "a false count of actions or bets"),
    "hidden bets": (in_account(open_bets=0), "a false count of actions or bets"),
    "an empty bank": (empty_the_bank, "the bank cannot pay"),
    "the game's time": (delay_game, "another height or time"),
    "a later resumption": (resume_later, "starts in the future"),
    "an end without a seal": (mid_epoch(in_membership(has_ended=True)), "without a seal"),
    "a later start": (mid_epoch(in_membership(start_ms=2**60)), "are held off"),
    "a request without approver": (
        mid_epoch(request_without_approver),
        "a join request is invalid",
    ),
    "a follower's approval": (
        mid_epoch(in_membership(approvals=(Approval(ANNA, EndGame(), 0),))),
        "member 1 cannot have given its approval",
    ),
    "a lasting approval": (
        mid_epoch(in_membership(approvals=(Approval(BEN, EndGame(), 100 * YEAR_MS),))),
        "member 0 cannot have given its approval",
    ),
    "the removal of nobody": (
        mid_epoch(in_membership(approvals=(Approval(BEN, Remove(3), 0),))),
        "member 0 cannot have given its approval",
    ),
    "an applicant's keys": (requesting(is_signed=False), "a join request is invalid"),
    "an applicant's next keys": (
        requesting(next_keys=BoundKeys(bytes(32), bytes(32))),
        "a join request is invalid",
    ),
    "an applicant's wish to vote": (requesting(wants_vote=1), "a join request is invalid"),
    "an applicant's conviction": (requesting(offence=1), "a join request is invalid"),
    "a record of a phone that voted": (with_phone(give_phone_bens_key), "member 3 has a record"),
    "a record that replaces itself": (
        with_phone(lambda h, phone: h.change(phone, replaces=(phone,))),
        "member 3 has a record",
    ),
    "a record that replaces a computer": (
        with_phone(lambda h, phone: h.change(phone, replaces=(ANNA,))),
        "member 3 has a record",
    ),
    "a computer's chips handed over": (with_phone(hand_over_bens_chips), "handed over its chips"),
    "buy-ins that overflow": (with_phone(overflow_buy_ins), "handed over its chips"),
    "a seat's earlier member": (with_phone(claim_phones_seat), "was not restored to it"),
    "a record with an unknown offence": (
        lambda h: h.change(CARLA, offence=5),
        "member 2 has a record",
    ),
    "an idle phase with bets": (leave_bets_in_open_session, "a phase that does not fit its bets"),
    "a timed phase without bets": (start_window_without_bets, "a phase that does not fit its bets"),
    "a bet listed twice": (repeat_bets, "not in its canonical form"),
    "an overflow of hands": (play_too_many_hands, "more hands than rolls"),
    "a beacon with too many rolls": (mid_epoch(in_beacon(next_roll=INT_MAX)), "the beacon has"),
    "a beacon with too many batches": (mid_epoch(deal_too_often), "the beacon has"),
    "a beacon with a later roll": (mid_epoch(partial(close_roll, number=1)), "the beacon has"),
    "a beacon with a later block": (
        mid_epoch(partial(close_roll, blocks_later=1)),
        "the beacon has",
    ),
    "a long history": (in_account(history=bytes(32 * (HISTORY_ROLLS + 1))), "a roll history has"),
    "a long list of pausers": (repeat_pauser, "paused by nobody, or twice"),
    "a long list of requests": (repeat_request, "more requests or approvals than"),
    "a long list of approvals": (
        mid_epoch(
            in_membership(approvals=(Approval(BEN, EndGame(), 0),) * (APPROVALS_PER_VALIDATOR + 1))
        ),
        "more requests or approvals than",
    ),
}


@pytest.mark.parametrize("name", RELATIVES)
def test_node_halts_at_any_other_state_that_valid_blocks_cannot_produce(name: str) -> None:
    forge, reason = RELATIVES[name]
    assert reason in halt_reason(forge)


def test_state_with_the_request_of_a_true_applicant_is_adopted() -> None:
    assert halt_reason(requesting()) == ""


def test_record_of_a_true_phone_is_adopted() -> None:
    assert halt_reason(with_phone(lambda _handover, _phone: None)) == ""


def test_node_halts_at_a_record_of_too_many_previous_validators() -> None:
    table = house_table()
    history = FalseHistory(table, ANNA, mid_epoch(partial(add_previous_validators, table)))
    assert "the previous epoch had more than 64 validators" in offer(table, history)


def test_session_in_a_phase_that_ends_with_its_block_is_malformed() -> None:
    game = house_table().replicas[BEN].final.game
    leaves = game.leaves()
    (leaf, seats), *others = leaves.sessions
    fields = cbor2.loads(leaf)
    assert fields[4] == Phase.BETTING
    fields[4] = int(Phase.CLOSING)
    forged = replace(leaves, sessions=((cbor2.dumps(fields), seats), *others))
    with pytest.raises(DecodeError, match="in phase 3"):
        GameState.from_leaves(game.params, forged)


def test_totals_of_vig_and_rake_do_not_overflow() -> None:
    """A node could not load its next snapshot."""
    game = GameState.genesis(replace(SCRIPTED_PARAMS, rake_bp=1_000), 1)
    game.treasury.vig = game.treasury.rake = INT_MAX
    game.begin_block(1, 1, can_close=True)
    for operation in Sit(0), PlaceBet(0, CrapsBet.PASS, 0, 10):
        assert not game.apply(0, operation, 0).code
    for height in range(2, 50):
        for bet in PlaceBet(0, CrapsBet.PASS, 0, 10), PlaceBet(0, CrapsBet.BUY, 4, 100):
            game.apply(0, bet, 0)
        assert game.apply(0, Roll(0), 0) == DONE
        game.end_block()
        game.begin_block(height, height, can_close=True)
        game.settle(0, digest("seed", bytes([height])))
    assert (game.treasury.vig, game.treasury.rake) == (INT_MAX, INT_MAX)


def test_beacon_with_a_pending_roll_is_adopted() -> None:
    assert halt_reason(mid_epoch(close_roll)) == ""


@pytest.mark.parametrize("is_long", [False, True])
def test_node_stops_the_download_of_a_tree_that_no_state_can_have(
    monkeypatch: pytest.MonkeyPatch, *, is_long: bool
) -> None:
    """The house could otherwise fill the node's disk before any check runs."""
    monkeypatch.setattr(state_sync, "TREE_BYTES_MAX", 1 << 20)

    def forge(handover: Handover) -> None:
        if is_long:
            for slot in range(2, 2 * PLAYERS_MAX):
                handover.game._put_session(slot, None)
        else:
            for _ in range(30):
                handover.game.admit(0)
                handover.game.accounts[-1].history = bytes(1 << 17)

    table = house_table()
    reason = offer(table, FalseHistory(table, ANNA, forge))
    assert "is larger than that of any valid state" in reason
    disk = table.network.hosts[ANNA].disk
    assert sum(len(record.message) for record in disk.load().fetched) < 2 << 20
    restarted = Replica(table.replicas[ANNA].setup, disk.load(), disk.block)
    assert Halt(reason) in restarted.start(table.network.clock(ANNA))


def test_ordinary_state_without_a_false_part_is_adopted() -> None:
    assert halt_reason(mid_epoch(lambda _handover: None)) == ""


def test_node_halts_at_a_height_that_its_block_time_does_not_allow() -> None:
    assert "more than one block" in halt_reason(lambda h: h.skip_to(BLOCK_TIME_MS_MAX))


def test_honest_block_passes_the_checks_after_the_greatest_height_that_is_adopted() -> None:
    """The house could otherwise make all later results and checkpoints look false."""
    table = house_table()
    history = FalseHistory(table, ANNA, lambda h: h.skip_to(h.position.time_ms + MOVES_MAX))
    assert (offer(table, history), table.state_synced) == ("", [ANNA])
    execution = table.replicas[ANNA]._epoch.execution
    execution.build(execution.base, execution.final.height + 1, execution.final.time_ms + 1, 1)
    assert execution._built is not None
    assert state_check._check_contents(execution._built[1]) == ""


def test_later_state_keeps_the_members_removals_and_convictions_of_a_known_one() -> None:
    true = house_table().replicas[BEN].final

    def with_members(*members: Member, **fields: bool) -> ChainState:
        return replace(true, membership=replace(true.membership, members=members, **fields))

    ben, anna, carla = true.membership.members
    closed = true.game.fork()
    closed.params = replace(closed.params, join_rule=JoinRule.CLOSED)
    known_states = {
        "has been undone": with_members(ben, anna, replace(carla, removed=1)),
        "conviction of member 2": with_members(ben, anna, replace(carla, offence=1)),
        "from 4 to 3 members": with_members(ben, anna, carla, carla),
        "from 2 to 3 members": replace(with_members(ben, anna), game=closed),
        "no state can follow": with_members(ben, anna, carla, has_ended=True),
        "at this time": replace(true, position=replace(true.position, time_ms=true.time_ms + 1)),
    }
    assert check_descent(true, true) == ""
    for reason, known in known_states.items():
        assert reason in check_descent(true, known)


def test_node_that_has_seen_a_false_state_signs_nothing_even_after_a_restart(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A table with large blocks syncs over a distance at which a new replica would not."""
    table = house_table()
    reason = offer(table, FalseHistory(table, ANNA, FORGERS["secrets"]))
    monkeypatch.setattr(state_sync, "SYNC_LAG_BLOCKS", 10 * state_sync.SYNC_LAG_BLOCKS)
    disk, now = table.network.hosts[ANNA].disk, table.network.clock(ANNA)
    restarted = Replica(table.replicas[ANNA].setup, disk.load(), disk.block)
    assert Halt(reason) in restarted.start(now)
    bet = Submission(0, PlaceBet(0, CrapsBet.FIELD, 0, 10))
    assert restarted.submit([bet], now) == []
    assert restarted.deadline_ms is None


class ForkedHistory(FalseHistory):
    """A false state in the next epoch, after a seal at `height` that the house has made up."""

    def __init__(self, table: CrapsCluster, height: int) -> None:
        super().__init__(table, ANNA, mid_epoch(lambda _handover: None))
        later, keys = self._header, table.replicas[BEN].validators.keys
        result = BlockResult(height, later.time_ms, (), (), (), keys)
        seal = replace(
            later, height=height, flags=BlockFlag.SEAL, receipts_root=receipts_root(result)
        )
        change = encode(build_epoch_change(result, self._certify(table, seal)))
        proof = encode(self._certify(table, replace(later, epoch=1)))
        self._anchor = Anchor(0, (change,), self.hash, proof)
        self.served = ServedState(self.hash, proof, self.served._state)

    def _certify(self, table: CrapsCluster, header: Header) -> FinalHeader:
        self._header, self.hash = header, block_hash(encode(header))
        return FinalHeader(encode(header), (), self._finalize(table))


def test_false_state_is_remembered_by_a_node_that_has_executed_blocks_during_its_download() -> None:
    """Its final block at the restart is above the first seal of the stored proof."""
    table = house_table()
    anna, height = table.replicas[ANNA], table.replicas[ANNA].final.height
    claim = Status(0, 0, 0, height + state_sync.SYNC_LAG_BLOCKS, 0, bytes(32), 0, 0)
    table.network.transmit(BEN, ANNA, frame(FrameType.STATUS, claim), may_drop=False)
    for _ in range(4):
        assert table.submit_and_wait(BEN, SetVote(1)) == DONE
    wait(table, 1_000)
    assert anna.final.height > height + 2
    ForkedHistory(table, height + 2)
    table.run_until(lambda: anna.is_record_false)
    disk = table.network.hosts[ANNA].disk
    restarted = Replica(anna.setup, disk.load(), disk.block)
    assert Halt(anna.status().halted) in restarted.start(table.network.clock(ANNA))


@pytest.mark.slow
@pytest.mark.parametrize("is_detected", [False, True])
def test_node_restored_from_a_backup_accepts_a_state_with_keys_that_it_has_lost(
    monkeypatch: pytest.MonkeyPatch, *, is_detected: bool
) -> None:
    monkeypatch.setattr(state_sync, "SYNC_LAG_BLOCKS", 12)
    monkeypatch.setattr(replica_module, "SNAPSHOT_BLOCKS", 6)
    table = CrapsCluster(4, seed=2, damaged=[3])
    disk = table.network.hosts[3].disk
    backup = disk.copy(len(disk.records))
    for operation in SetVote(1), SetVote(1), RenewEpoch(0):
        assert table.submit_and_wait(3, operation) == DONE
    table.play(3, limit_ms=300_000)
    member = table.replicas[0].final.membership.members[3]
    assert member.keys != member.as_founder().keys
    table.network.crash(3)
    disk.restore(backup)
    disk.is_copy = is_detected
    table.network.boot(3)
    table.run_until(lambda: table.state_synced == [3])
    wait(table, 1_000)
    assert table.replicas[3].final.membership.members[3].keys == member.keys


def test_approval_of_a_motion_outlasts_a_change_of_epoch() -> None:
    """Otherwise a member could fend off its removal by asking for new epochs."""
    table = CrapsCluster(4, seed=3)
    assert table.submit_and_wait(0, Remove(3)) == DONE
    assert table.submit_and_wait(3, RenewEpoch(0)) == DONE
    wait(table, 1_000)
    final = table.replicas[1].final
    assert final.membership.epoch == 1
    assert final.membership.open_motions(final.time_ms) == {Remove(3): (0,)}


def test_refused_motion_is_not_approved_in_a_later_epoch() -> None:
    table = CrapsCluster(3, seed=3, newcomers=1)
    table.join(3)
    assert table.submit_and_wait(0, Remove(2)).code == ReceiptCode.VOTE_IS_NEEDED
    table.change_vote(3, 1)
    wait(table, 1_000)
    assert table.replicas[1].final.membership.approvals == ()


@pytest.mark.slow
def test_absent_validator_stays_inactive_in_the_next_epoch_until_it_returns() -> None:
    table = CrapsCluster(4, seed=3)
    table.network.crash(3)
    wait(table, 150_000)
    assert table.submit_and_wait(0, RenewEpoch(0)) == DONE
    table.run_until(lambda: table.replicas[0].final.membership.epoch == 1)
    assert table.replicas[0].final.membership.is_inactive(3)
    table.network.boot(3)
    wait(table, 3_000)
    membership = table.replicas[0].final.membership
    assert (3 in membership.validator_slots, membership.is_inactive(3)) == (True, False)


@pytest.mark.slow
@pytest.mark.parametrize("delay_ms", range(8, 40, 4))
def test_departure_right_after_a_seal_does_not_leave_an_absent_validator_needed(
    delay_ms: int,
) -> None:
    """The reports of its absence have just been discarded."""
    table = CrapsCluster(4, seed=3)
    table.network.crash(3)
    wait(table, 150_000)
    table.submit(0, RenewEpoch(0))
    wait(table, delay_ms)
    table.submit(2, SetVote(0))
    wait(table, 3_000)
    assert table.validator_slots == [0, 1]
