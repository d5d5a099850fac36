"""Betting does not close without a bet that was made in good time (PROTOCOL 12.5)."""

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Sequence
from itertools import permutations
from typing import Any

import pytest
from msgspec.structs import replace

from consensus.crypto.signing import Domain, Signer, key_id, sign_envelope
from consensus.encoding import digest, encode
from consensus.protocol.messages import FrameType, VoteKind, frame
from consensus.protocol.validators import ValidatorIndex
from consensus.simplex.coordinator import ConsensusCoordinator
from netsim.model.distributions import DurationDistribution
from netsim.model.network_model import Links
from node.game.craps.bets import CrapsBet
from node.game.operations import Operation, PlaceBet, PlaceBets, Ready, Roll, Sit, Tick
from node.game.params import GameParams
from node.game.pause import HEARTBEAT_MS, HEARTBEATS_MAX
from node.game.receipts import DONE, ReceiptCode
from node.replica import execution as execution_module, rebroadcast, replica as replica_module
from node.replica.effects import BlockExecuted
from node.replica.execution import Execution
from node.replica.genesis import Join
from node.replica.inclusion import PERIOD_MS_MIN
from node.replica.membership import EPOCH_MS_MIN, Admit, RenewEpoch, SetVote
from node.replica.mempool import sign_action
from node.storage.keystore import Keys
from node.storage.table_file import member_of
from node.views.diagnosis import Cause, Diagnosis, explain
from tests.harness.craps_cluster import CrapsCluster
from tests.simulated.scenarios import is_vote_or_certificate

pytestmark = [pytest.mark.simulation, pytest.mark.slow]

LAN = Links(latency=DurationDistribution("uniform(1ms,4ms)"), stream=True)
PARAMS = GameParams(betting_min_ms=3_000, betting_max_ms=60_000, hall=1)
VICTIM, SHOOTER = 0, 1
BET = PlaceBet(0, CrapsBet.FIELD, 0, 5, roll=1)
VETOES = [(2, [1]), (3, [1]), (3, [1, 2]), (4, [1, 2]), (7, [1, 2, 3, 4])]
"""Table sizes, and cheaters that have a veto but no quorum."""


def wait(table: CrapsCluster, ms: int) -> None:
    table.network.run(table.network.now_ms + ms)


def open_betting(n: int, cheaters: Collection[int]) -> CrapsCluster:
    """Return a table at which the shooter may call the first roll."""
    table = CrapsCluster(n, seed=1, links=LAN, params=PARAMS, damaged=[*cheaters])
    table.submit_and_wait(SHOOTER, Sit(0))
    table.submit_and_wait(VICTIM, Sit(0))
    table.submit_and_wait(SHOOTER, PlaceBet(0, CrapsBet.PASS, 0, 5))
    wait(table, PARAMS.betting_min_ms + 100)
    return table


def ignore(table: CrapsCluster, cheaters: Collection[int], content: bytes) -> None:
    """Let the cheaters ignore every action and block that has `content`."""
    table.network.should_drop = lambda _from, to, data: to in cheaters and content in data


def diagnose(table: CrapsCluster, host: int) -> Diagnosis:
    return explain(table.replicas[host].status(lambda _slot: True))


@pytest.mark.parametrize(("n", "cheaters"), VETOES)
def test_table_that_keeps_a_bet_out_stops_and_says_why(n: int, cheaters: list[int]) -> None:
    table = open_betting(n, cheaters)
    ignore(table, cheaters, key_id(table.identity_of(VICTIM)))
    table.submit(VICTIM, BET)
    wait(table, 2_000)
    table.submit(SHOOTER, Roll(0))
    wait(table, 20_000)
    assert not table.rolls
    for host in table.honest:
        diagnosis = diagnose(table, host)
        assert diagnosis.cause is diagnosis.stall is Cause.KEPT_OUT
        assert diagnosis.player.startswith("the dice wait for the moves of player 0")
    table.network.should_drop = None
    table.run_until(lambda: bool(table.rolls) and not table.replicas[VICTIM].pending)
    assert table.answers[VICTIM][-1].receipt == DONE
    assert diagnose(table, VICTIM).stall is not Cause.KEPT_OUT


def test_first_action_after_a_restart_must_come_before_the_roll_even_if_it_is_a_tick() -> None:
    table = open_betting(3, [SHOOTER])
    ignore(table, [SHOOTER], key_id(table.identity_of(VICTIM)))
    table.network.crash(VICTIM)
    table.network.boot(VICTIM)
    table.replicas[VICTIM]._outbox.submit_internal(Tick(0))
    table.submit(VICTIM)
    table.submit(VICTIM, BET)
    wait(table, 2_000)
    table.submit(SHOOTER, Roll(0))
    wait(table, 5_000)
    assert not any(result.closed for result in table.results)


def test_stall_does_not_end_before_the_waiting_bet_is_final() -> None:
    """Each gap in the report would start the wait for Continue again."""
    table = open_betting(3, [SHOOTER])
    table.network.should_drop = lambda _from, to, _data: to == SHOOTER
    table.submit(VICTIM, BET)
    wait(table, 30_000)
    table.network.should_drop = None
    table.network.reconnect(VICTIM, SHOOTER)
    table.network.reconnect(2, SHOOTER)
    for _ in range(5_000):
        if not table.replicas[VICTIM].pending:
            return
        assert diagnose(table, VICTIM).stall is not None
        wait(table, 1)
    pytest.fail("the bet did not become final")


def test_stall_is_reported_although_other_blocks_keep_coming() -> None:
    table = open_betting(3, [SHOOTER])
    ignore(table, [SHOOTER], key_id(table.identity_of(VICTIM)))
    table.submit(VICTIM, BET)
    height = table.replicas[VICTIM].final.height
    for _ in range(12):
        table.submit(SHOOTER, Ready(0))
        wait(table, 1_000)
    assert table.replicas[VICTIM].final.height > height + 3
    assert diagnose(table, VICTIM).stall is Cause.KEPT_OUT


@pytest.mark.parametrize(("n", "cheaters"), VETOES)
def test_bets_behind_one_that_is_held_until_the_close_count_too(
    n: int, cheaters: list[int]
) -> None:
    table = open_betting(n, cheaters)
    table.network.should_drop = lambda _from, to, _data: to in cheaters
    for _ in range(4):
        table.submit(VICTIM, BET)
        wait(table, 250)
    wait(table, 1_750)
    table.submit(SHOOTER, Roll(0))
    table.network.should_drop = None
    table.run_until(lambda: bool(table.rolls) and not table.replicas[VICTIM].pending)
    assert [answer.receipt.code for answer in table.answers[VICTIM][-4:]] == [DONE.code] * 4


@pytest.mark.parametrize("is_one_offline", [False, True])
def test_cheaters_gain_no_time_by_seeming_distant(is_one_offline: bool) -> None:
    table = open_betting(4, [1, 2])
    timing = table.replicas[VICTIM].coordinator.timing
    if is_one_offline:
        timing.on_link_lost(ValidatorIndex(3))
    for cheater in (1, 2):
        timing.sample(ValidatorIndex(cheater), 20_000)
    assert timing.delta_ms > 2_000
    table.submit(VICTIM, BET)
    assert table.replicas[VICTIM]._inclusion.wait_ms_max == 2 * PERIOD_MS_MIN


def hold_frames(table: CrapsCluster, condition: Callable[[], object]) -> Callable[[], None]:
    """Hold back the shooter's frames while `condition` is true. The result releases them."""
    held: list[tuple[int, bytes]] = []

    def hold(sender: int, to: int, data: bytes) -> bool:
        if is_held := sender == SHOOTER and bool(condition()):
            held.append((to, data))
        return is_held

    def release() -> None:
        assert held, "nothing was held back"
        table.network.should_drop = None
        for to, data in held:
            table.network.transmit(SHOOTER, to, data)

    table.network.should_drop = hold
    return release


def test_time_to_bet_starts_only_when_the_payout_is_final() -> None:
    table = open_betting(2, [SHOOTER])
    table.submit_and_wait(SHOOTER, PlaceBet(0, CrapsBet.PLACE, 6, 6))  # It outlasts the come-out.
    shooter, victim = table.replicas[SHOOTER], table.replicas[VICTIM]
    release = hold_frames(table, lambda: shooter._tip.result.rolls)
    table.submit(SHOOTER, Roll(0))
    wait(table, PARAMS.betting_min_ms + 500)
    assert victim.final.closed, "the victim should not have seen the payout"
    release()
    table.submit(SHOOTER, PlaceBet(0, CrapsBet.PASS, 0, 5), Roll(0))
    wait(table, PARAMS.betting_min_ms - 100)
    assert len(table.rolls) == 1
    wait(table, 5_000)
    assert len(table.rolls) == 2


def test_bet_is_signed_although_the_end_of_the_epoch_is_held_back() -> None:
    table = open_betting(2, [SHOOTER])
    wait(table, EPOCH_MS_MIN)
    victim = table.replicas[VICTIM]
    table.network.should_drop = lambda _from, to, data: (
        to == VICTIM and is_vote_or_certificate(data, VoteKind.FINALIZE)
    )
    table.submit(SHOOTER, RenewEpoch(0))
    wait(table, 300)
    table.submit(VICTIM, BET)
    wait(table, 1_000)
    assert victim._tip.is_sealed
    assert (victim.pending, victim._outbox.queued) == ((BET,), [])


def test_frozen_block_time_is_a_stall_and_does_not_use_up_the_rate_limit(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A veto lets only its own blocks pass, so every block has the time that it chooses."""
    table, build = open_betting(2, [SHOOTER]), ConsensusCoordinator._build
    with monkeypatch.context() as frozen:
        frozen.setattr(
            ConsensusCoordinator,
            "_build",
            lambda own, tip, proof, _ms: build(own, tip, proof, tip.time_ms + 1),
        )
        wait(table, PARAMS.betting_max_ms - HEARTBEATS_MAX * HEARTBEAT_MS + 20_000)
        diagnosis = diagnose(table, VICTIM)
        assert diagnosis.stall is Cause.KEPT_OUT
        assert "holding the table's clock back" in diagnosis.player
        assert table.replicas[VICTIM].final.game.accounts[VICTIM].seq < 25
    wait(table, 3_000)
    assert diagnose(table, VICTIM).stall is None


def test_players_who_keep_betting_do_not_stop_a_slow_table() -> None:
    table = open_betting(3, [])
    table.network.model.spike([*permutations(range(3), 2)], 1_000_000, 10**10)
    for _ in range(4):  # The nodes measure the delay.
        table.submit_and_wait(SHOOTER, SetVote(1))
    for tap in range(56):
        table.submit(tap % 3, Roll(0) if tap == 6 + SHOOTER else SetVote(1))
        wait(table, 500)
    assert table.rolls


def test_action_that_is_shown_to_one_validator_is_final_before_it_is_overdue(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A cheater can keep the rebroadcasts at their longest interval, as they are here."""
    monkeypatch.setattr(rebroadcast, "RESEND_DELTAS", 256)
    cheater, table = 3, open_betting(4, [3])
    leader = table.validators.leader(table.replicas[0].coordinator.view)
    target = next(host for host in table.honest if host != leader)
    seq = table.replicas[target].final.game.accounts[cheater].seq + 1
    action = sign_action(table.key_of(cheater), table.chain_id, cheater, seq, [Sit(0)])
    table.network.transmit(cheater, target, frame(FrameType.ACTION, action.envelope))
    wait(table, 850)
    assert table.replicas[target].final.game.accounts[cheater].seq == seq


@pytest.mark.parametrize("outage_ms", [0, 2_000])
def test_more_actions_than_fit_into_blocks_do_not_stop_the_dice(outage_ms: int) -> None:
    cheater, table = 3, open_betting(4, [3])
    table.network.crash(cheater)
    table.network.should_drop = lambda _from, _to, data: data[0] != FrameType.ACTION
    first = table.replicas[0].final.game.accounts[cheater].seq + 1
    flood = [
        sign_action(table.key_of(cheater), table.chain_id, cheater, seq, [BET] * 2_800).envelope
        for seq in range(first, first + 8)
    ]
    table.network.perform(0, table.replicas[0].forward(flood, table.network.clock(0)))
    wait(table, outage_ms)
    table.network.should_drop = None
    table.submit(SHOOTER, Roll(0))
    wait(table, outage_ms + 1_000)
    assert table.rolls


def invent_phones(table: CrapsCluster, validator: int, count: int) -> list[Signer]:
    """Let one validator admit `count` phones, and return their keys."""
    phones, admissions = [], []
    for number in range(count):
        seed = digest("phone", number.to_bytes(2))
        phones.append(key := table._make_signer(seed))
        member = replace(member_of(Keys(seed), f"phone {number}"), identity=key.public_key)
        join = sign_envelope(key, Domain.JOIN, table.chain_id, encode(Join(member, guest=1)))
        admissions.append(Admit(join, PARAMS.buy_in, ()))
    for start in range(0, count, 8):
        table.submit(validator, *admissions[start : start + 8])
        table.run_until(lambda: not table.replicas[validator].pending)
    assert [answer.receipt for answer in table.answers[validator][-count:]] == [DONE] * count
    wait(table, 100)
    return phones


def flood_of(
    table: CrapsCluster, phones: Iterable[Signer], weight: int = 16, first: int = 1
) -> list[bytes]:
    """Return four actions of each phone, which count as `weight` operations and call the roll."""
    operations: list[Operation] = [PlaceBets(0, ((1, 0, 5),) * (weight - 1)), Roll(0)]
    return [
        sign_action(phone, table.chain_id, 0, seq, operations).envelope
        for phone in phones
        for seq in range(first, first + 4)
    ]


def forward(table: CrapsCluster, host: int, envelopes: Sequence[bytes]) -> list[object]:
    """Pass guests' actions to a node in one step, and return the effects of that step."""
    effects = table.replicas[host].forward(envelopes, table.network.clock(host))
    table.network.perform(host, effects)
    return [*effects]


def test_invented_phones_do_not_crowd_a_guests_bets_out_of_the_list() -> None:
    """The cheater's phones fill more than a block, and it closes betting right behind them."""
    table = open_betting(2, [SHOOTER])
    *phones, guest = invent_phones(table, SHOOTER, 250)
    forward(table, VICTIM, [sign_action(guest, table.chain_id, 0, 1, [Sit(0)]).envelope])
    wait(table, 100)
    table.network.should_drop = lambda _from, _to, data: data[0] != FrameType.ACTION
    forward(table, SHOOTER, flood_of(table, phones))
    wait(table, 1_000)
    table.network.should_drop = lambda _from, _to, _data: True
    taps = [sign_action(guest, table.chain_id, 0, seq, [BET] * 16) for seq in range(2, 6)]
    forward(table, VICTIM, [tap.envelope for tap in taps])
    wait(table, 2_000)
    listed = table.replicas[VICTIM]._inclusion._entries.values()
    assert [entry.action.envelope for entry in listed][-4:] == [tap.envelope for tap in taps]
    ignore(table, [SHOOTER], key_id(guest.public_key))
    table.network.reconnect(VICTIM, SHOOTER)
    table.run_until(lambda: len(table.replicas[SHOOTER]._mempool) == 0)
    table.submit(SHOOTER, Roll(0))
    wait(table, 5_000)
    assert not any(result.closed for result in table.results)
    table.network.should_drop = None
    table.run_until(lambda: bool(table.rolls))
    assert [bet.lost + bet.returned > 0 for bet in table.rolls[0].bets if bet.player > 1] == [True]


def test_full_block_closes_no_betting_and_a_sole_validator_builds_one_in_a_step() -> None:
    table = CrapsCluster(1, seed=1, links=LAN, params=PARAMS)
    phones = invent_phones(table, 0, 450)
    bet = sign_action(phones[0], table.chain_id, 0, 1, [Sit(0), PlaceBet(0, CrapsBet.PASS, 0, 5)])
    forward(table, 0, [bet.envelope])
    wait(table, PARAMS.betting_min_ms + 100)
    flood = flood_of(table, phones[:1], first=2) + flood_of(table, phones[1:])
    (block,) = (each for each in forward(table, 0, flood) if isinstance(each, BlockExecuted))
    calls = [receipts[-1].code for player, _, receipts in block.result.actions if player == 1]
    assert calls == [ReceiptCode.NO_DICE] * 4
    wait(table, 100)
    assert len(table.replicas[0]._mempool) == 0
    forward(table, 0, [sign_action(phones[0], table.chain_id, 0, 6, [Roll(0)]).envelope])
    wait(table, 100)
    assert table.rolls


def test_full_block_at_each_attempt_to_fire_a_timer_delays_the_roll_only_briefly(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The flood has the budget for twelve full blocks, and spends it only on those with a tick."""
    table = CrapsCluster(1, seed=1, links=LAN, params=PARAMS)
    invent_phones(table, 0, 65)
    table.submit_and_wait(0, Sit(0))
    table.submit_and_wait(0, PlaceBet(0, CrapsBet.PASS, 0, 5))
    wait(table, PARAMS.betting_max_ms - 1_000)
    full_blocks = [True] * 12
    monkeypatch.setattr(execution_module, "is_full", lambda *_: full_blocks and full_blocks.pop())
    wait(table, 3_000)
    assert (len(table.rolls), full_blocks) == (1, [])


def test_flood_of_actions_brings_the_next_snapshot_forward(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(replica_module, "SNAPSHOT_ACTION_BYTES", 40_000)
    table = CrapsCluster(1, seed=1, links=LAN, params=PARAMS)
    phones = invent_phones(table, 0, 60)
    assert table.replicas[0].snapshot_height == 0
    forward(table, 0, flood_of(table, phones))
    assert table.replicas[0].snapshot_height == table.replicas[0].final.height


def test_node_that_has_missed_a_flood_syncs_the_state_although_it_took_few_blocks(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(replica_module, "SNAPSHOT_ACTION_BYTES", 2_000)
    monkeypatch.setattr("consensus.simplex.block_sync.BLOCKS_BYTES_MAX", 8_000)
    table = CrapsCluster(4, seed=1, links=LAN, params=PARAMS)
    (phone,) = invent_phones(table, 0, 1)
    table.network.crash(3)
    for seq in range(1, 151):
        forward(table, 0, [sign_action(phone, table.chain_id, 4, seq, [BET] * 16).envelope])
        wait(table, 1_000)
    table.network.boot(3)
    table.run_until(lambda: table.replicas[3].final.height >= 150)
    assert table.state_synced == [3]


def test_leader_builds_a_block_at_most_twice_however_many_phones_call_the_roll_early(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Each phone would be the shooter if those before it were left out."""
    table = CrapsCluster(4, seed=1, links=LAN, params=PARAMS, damaged=[3])
    phones = invent_phones(table, 3, 20)
    table.submit_and_wait(0, Sit(0))
    table.submit_and_wait(0, PlaceBet(0, CrapsBet.FIELD, 0, 5))
    wait(table, PARAMS.betting_min_ms + 100)
    attempts, try_block = Counter[tuple[int, int]](), Execution._try_block

    def count(execution: Execution, parent: Any, time_ms: int, view: int, **omitted: Any) -> Any:
        attempts[id(execution), view] += 1
        return try_block(execution, parent, time_ms, view, **omitted)

    monkeypatch.setattr(Execution, "_try_block", count)
    early_ms = table.network.clock(0).mono_ms + 2_000
    monkeypatch.setattr(Execution, "close_ms", lambda *_: early_ms)
    shoot: list[Operation] = [Sit(0), PlaceBet(0, CrapsBet.PASS, 0, 5), Roll(0)]
    wait(table, 1)
    for host in range(4):
        calls = [sign_action(phone, table.chain_id, 0, 1, shoot).envelope for phone in phones]
        forward(table, host, calls)
    wait(table, 1_000)
    assert max(attempts.values()) == 2
    assert not any(result.closed for result in table.results)


@pytest.mark.parametrize(("count", "late_ms"), [(64, 5_000), (300, 30_000)])
@pytest.mark.parametrize("own_weight", [16, 3])
def test_one_of_four_cannot_stop_the_dice_or_get_others_blamed_with_invented_phones(
    count: int, late_ms: int, own_weight: int
) -> None:
    """Each validator first gets the actions of different phones, perhaps in a smaller version."""
    cheater, table = 3, open_betting(4, [3])
    phones = invent_phones(table, cheater, count)
    session = table.replicas[0].final.game.session_in(0)
    due_ms = session.since_ms + PARAMS.betting_max_ms
    wait(table, due_ms - table.network.clock(0).wall_ms - 1_000)
    table.network.crash(cheater)
    table.network.should_drop = lambda _from, _to, _data: True
    for host in table.honest:
        forward(table, host, flood_of(table, phones[host::3], own_weight) + flood_of(table, phones))
    wait(table, 100)
    table.network.should_drop = lambda _from, _to, data: data[0] != FrameType.ACTION
    wait(table, 900)
    table.network.should_drop = None
    for _ in range(late_ms // 100):
        wait(table, 100)
        assert diagnose(table, 0).stall is not Cause.KEPT_OUT
        if table.rolls:
            return
    pytest.fail("the roll is late")
