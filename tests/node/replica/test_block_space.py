"""The budget that all guests share, and the parts of a block (PROTOCOL 11.9)."""

from collections import Counter
from collections.abc import Iterable, Sequence
from functools import cache

import pytest
from msgspec.structs import replace

from consensus.crypto.signing import Domain, Signer, sign_envelope
from consensus.encoding import digest, encode
from consensus.protocol.messages import BlockHash, Body, Header
from consensus.simplex.coordinator import genesis
from netsim.cluster.fake_signatures import FakeSignatureScheme
from node.game.operations import CreateSession, Finish, Ready, Tick
from node.game.params import GameParams
from node.game.receipts import ReceiptCode
from node.replica import block_space
from node.replica.block_space import is_full, required_actions, rotation, select_actions
from node.replica.execution import Execution
from node.replica.genesis import Join, MemberKeys
from node.replica.guest_budget import guest_charge_ms
from node.replica.membership import Admit, Member, Membership, Remove, SetVote, new_member
from node.replica.mempool import Action, AnyOperation, Mempool, sign_action
from node.replica.state import ChainContext, ChainState, genesis_state

CHAIN = digest("test", b"block space")
COMPUTERS = 4
GUEST = COMPUTERS
SCHEME = FakeSignatureScheme([])
START_MS = 1_000_000


@cache
def key_of(slot: int) -> Signer:
    return SCHEME.make(digest("key", slot.to_bytes(2)))


@cache
def member(slot: int) -> Member:
    key = key_of(slot).public_key
    record = new_member(MemberKeys(key, key, bytes(32), f"player {slot}"), votes=slot == 0)
    return replace(record, guest=int(slot >= COMPUTERS))


def action(player: int, seq: int, operations: int | Sequence[AnyOperation] = 1) -> Action:
    """Return a player's action. A number stands for so many operations that are refused at once."""
    listed = [Ready(9)] * operations if isinstance(operations, int) else operations
    return sign_action(key_of(player), CHAIN, player, seq, listed)


class Validator:
    """The mempool and the chain of a table with one validator, three followers and guests."""

    def __init__(self, guests: int = 0, *, removed: int = 0) -> None:
        members = [member(slot) for slot in range(COMPUTERS + guests)]
        members += [replace(member(len(members) + i), removed=1) for i in range(removed)]
        context = ChainContext(CHAIN, GameParams(), SCHEME.verify)
        state = genesis_state(context, Membership.genesis(members, [0]))
        self.pool = Mempool(CHAIN, SCHEME.verify)
        self.pool.prune(state.game.accounts, state.membership)
        self.execution = Execution(context, genesis(CHAIN).hash, state, self.pool, lambda _: ())
        self.guests = range(COMPUTERS, COMPUTERS + guests)

    @property
    def final(self) -> ChainState:
        return self.execution.final

    def add(self, actions: Iterable[Action]) -> None:
        for each in actions:
            self.pool.add(each)

    def select(self) -> list[tuple[int, int]]:
        return [(each.player, each.seq) for each in select_actions(self.pool, self.final, START_MS)]

    def commit(self, time_ms: int = START_MS) -> tuple[bytes, ...]:
        """Build and finalize a block, and return its signed actions."""
        height = self.final.height + 1
        built = self.execution.build(self.execution.base, height, time_ms, height)
        block = BlockHash(digest("block", height.to_bytes(4)))
        self.execution.adopt(block)
        self.execution.finalize(block)
        return built.actions

    def error_in(self, actions: Sequence[Action]) -> str | None:
        """Return why the next block is invalid with these actions, whatever its roots."""
        body = Body(b"", (), (), tuple(each.envelope for each in actions))
        height, roots = self.final.height + 1, (bytes(32),) * 3
        header = Header(1, CHAIN, 0, height, height, START_MS, 0, self.execution.base, 0, 0, *roots)
        error = self.execution.execute(BlockHash(digest("block", b"")), header, body)
        return None if error == "state root differs" else error


def test_players_are_rotated_by_height_and_stop_at_a_gap() -> None:
    node = Validator(guests=100)
    node.add(action(*each) for each in ((0, 1), (0, 2), (1, 1), (2, 2), (GUEST, 1), (GUEST, 3)))
    assert node.select() == [(1, 1), (GUEST, 1), (0, 1), (0, 2)]
    assert [rotation((0, 1, 7), height)[0] for height in range(4)] == [0, 1, 7, 0]


def test_computers_largest_actions_take_turns_in_the_order_of_their_waits() -> None:
    node = Validator()
    node.add(action(player, 1, 2_800) for player in (2, 0, 3, 1))
    node.add(action(player, 2, 2_800) for player in (2, 0, 3, 1))
    served = []
    for _ in range(4):
        served.append({player for player, _ in node.select()})
        node.commit()
    assert served == [{2}, {0}, {3}, {1}]


def test_computer_with_many_actions_leaves_the_others_their_shares() -> None:
    node = Validator()
    node.add(action(0, seq, 2_800) for seq in range(1, 9))
    node.add(action(player, seq, 300) for player in (1, 2) for seq in (1, 2, 3))
    assert Counter(player for player, _ in node.select()) == {0: 2, 1: 3, 2: 3}
    required = required_actions(node.pool, node.final, START_MS)
    assert Counter(each.player for each in required) == {1: 3, 2: 3}


@pytest.mark.parametrize(("player", "limit"), [(0, 16), (GUEST, 4)])
def test_block_has_no_more_actions_of_one_player_than_a_mempool_keeps(
    player: int, limit: int
) -> None:
    node, actions = Validator(guests=1), [action(player, seq) for seq in range(1, limit + 2)]
    node.add(actions)
    assert len(node.select()) == limit
    assert node.error_in(actions[:-1]) is None
    assert node.error_in(actions) == f"block has more than {limit} actions of one player"


def test_all_that_a_party_has_waiting_fits_into_a_block_that_may_close_betting() -> None:
    node = Validator(guests=64)
    node.add(action(guest, seq, 16) for guest in node.guests for seq in range(1, 5))
    selected = select_actions(node.pool, node.final, START_MS)
    assert len(selected) == len(required_actions(node.pool, node.final, START_MS)) == 256
    assert not is_full(selected, node.final.membership)


@pytest.mark.slow
@pytest.mark.parametrize("operations", [1, 5, 16])
def test_hall_fills_only_its_own_part_and_validators_insist_on_the_rest_too(
    operations: int,
) -> None:
    node = Validator(guests=1_000)
    *flooders, last = node.guests
    node.add(action(guest, seq, operations) for guest in flooders for seq in range(1, 5))
    taps = [*(action(1, seq) for seq in range(1, 17)), action(last, 1)]
    node.add(taps)
    selected = select_actions(node.pool, node.final, START_MS)
    assert is_full(selected, node.final.membership)
    assert node.error_in(selected) is None
    assert [each for each in selected if each.player == 1] == taps[:-1]
    assert len(required_actions(node.pool, node.final, START_MS)) == len(node.pool)
    for _ in range(5):  # Each flooder who has been served waits behind the last guest.
        node.commit()
        served = (slot for slot in flooders if node.final.game.accounts[slot].seq == 4)
        node.add(action(guest, seq, operations) for guest in served for seq in range(5, 9))
    assert node.final.game.accounts[last].seq == 1


def test_block_with_more_than_the_guests_part_is_invalid(monkeypatch: pytest.MonkeyPatch) -> None:
    node = Validator(guests=205)
    node.add(action(guest, seq, 16) for guest in node.guests for seq in range(1, 5))
    with monkeypatch.context() as leader:
        leader.setattr(block_space, "GUESTS_PART_BYTES", 300_000)
        actions = select_actions(node.pool, node.final, START_MS)
    assert node.error_in(actions) == "block has more than 262144 bytes of guests' actions"


@pytest.mark.parametrize("guests", [1, 64, 400])
def test_guests_together_get_60_kb_a_second_after_their_burst(guests: int) -> None:
    node, sizes = Validator(guests), []
    step_ms, seconds = (100, 30) if guests == 1 else (1_000, 8)
    for account in node.final.game.accounts:
        account.owed_ms = START_MS + 60_000  # The burst is used up.
    for time_ms in range(START_MS, START_MS + 1_000 * seconds + 1, step_ms):
        for guest in node.guests:
            first = node.final.game.accounts[guest].seq + 1
            missing = (seq for seq in range(first, first + 4) if not node.pool.has(guest, seq))
            node.add(action(guest, seq, 16) for seq in missing)
        sizes.append(320 * len(node.commit(time_ms)))
    budget = 60_000 * seconds * guests // max(guests, 64)
    assert 0.99 * budget <= sum(sizes) <= budget + 320 * guests


@pytest.mark.parametrize(("guests", "actions"), [(1, 7), (500, 7), (5_000, 2)])
def test_new_guest_has_a_burst_of_at_most_2_kb_and_30_s(guests: int, actions: int) -> None:
    node = Validator(guests)
    for seq in range(1, 10):
        node.add([action(GUEST, seq, 16)])
        node.commit()
    assert node.final.game.accounts[GUEST].seq == actions


def test_only_the_approvals_that_add_a_guest_are_free() -> None:
    node, admissions, charges_ms = Validator(), [], []
    for slot in range(GUEST, GUEST + 64):
        key = key_of(slot)
        join = Join(MemberKeys(key.public_key, key.public_key, bytes(32), f"p{slot}"), guest=1)
        admissions.append(Admit(sign_envelope(key, Domain.JOIN, CHAIN, encode(join)), 10_000, ()))
    for seq in (1, 2):  # The second time, all are refused.
        node.add([action(0, seq, admissions)])
        node.commit(seq * START_MS)
        assert node.final.membership.guest_count == 64
        charges_ms.append(node.final.game.accounts[0].owed_ms - seq * START_MS)
    assert charges_ms[0] < 200 < 1_900 < charges_ms[1]


def test_guest_among_5000_pays_8_s_for_a_tap_and_27_s_for_its_largest_action() -> None:
    assert [guest_charge_ms(size, 5_000) for size in (96, 320)] == [8_000, 26_667]


def test_rate_limit_applies_to_each_action_of_a_block() -> None:
    node, actions = Validator(guests=600), [action(GUEST, seq, 16) for seq in range(1, 5)]
    node.final.game.accounts[GUEST].owed_ms = START_MS + 60_000 - 2 * 3_200
    node.add(actions)
    assert len(node.select()) == len(required_actions(node.pool, node.final, START_MS)) == 3
    assert node.error_in(actions) == f"player {GUEST} is rate limited for another 3200 ms"


def test_removed_guest_has_no_share() -> None:
    node, without = Validator(guests=100, removed=900), Validator(guests=100)
    for each in node, without:
        each.add([action(GUEST, 1, 16), action(GUEST + 1, 2), action(0, 1, [Remove(GUEST + 1)])])
        each.commit()
        assert each.final.game.accounts[GUEST].free_ms == START_MS - 3_414 + 534
    assert len(node.pool) == 0
    error = f"block has an action of removed guest {GUEST + 1}"
    assert node.error_in([action(GUEST + 1, 1)]) == error


def test_guest_is_refused_the_operations_that_no_page_sends() -> None:
    node = Validator(guests=1)
    node.add([action(GUEST, 1, [Tick(0), Finish(0), CreateSession(1), SetVote(0), Remove(1)])])
    node.commit()
    ((_, _, receipts),) = node.final.result.actions
    assert [receipt.code for receipt in receipts] == [ReceiptCode.GUEST] * 5


def test_new_action_costs_no_pass_over_the_guests_who_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    node = Validator(guests=500)
    node.execution.set_clocks(0, START_MS, 20)
    node.add(action(guest, 2) for guest in node.guests)
    assert not node.execution.has_actions(node.final)
    asked, has = [], node.pool.has

    def record(player: int, seq: int) -> bool:
        asked.append((player, seq))
        return has(player, seq)

    monkeypatch.setattr(node.pool, "has", record)
    node.add([action(GUEST, 1)])
    assert node.execution.has_actions(node.final)
    assert asked == [(GUEST, 1)]
