"""Sybil attack in which one attacker invents phones, and floods the table with their actions.

The attacker has the cheating validators, or else it has the QR code and uses the honest nodes'
guest servers. Every action is legal. The attack is a series of waves, and the seed draws each
wave's operations, tactics, pace and moment.
"""

import itertools
import random
from collections.abc import Iterator, Sequence
from typing import TypeAlias

import msgspec

from consensus.crypto.signing import Signer
from consensus.protocol.messages import guest_batches
from netsim.byzantine.scripted import CheatDriver
from netsim.cluster.replica_cluster import ReplicaCluster
from netsim.scenario import schema as s
from netsim.scenario.cheats import Tactic
from node.game import operations as game
from node.game.craps.bets import CrapsBet
from node.game.session import Phase
from node.replica import guest_budget
from node.replica.execution import MEMBER_OPERATIONS_MAX
from node.replica.membership import EndGame, OpenHall, Remove, ReportAbsent, SetVote
from node.replica.mempool import Action, AnyOperation, sign_action
from node.replica.state import ChainState

TICK_MS = 20
"""Interval at which the attacker looks at the table, and sends its next batch."""
BATCH_SIZES = (20, 100, 1_000)
"""The choices for how many actions a wave sends in one tick."""
TACTIC_SHARE = 0.7
"""The probability that a wave uses each of the attacker's tactics. The first uses all."""
ROLL_SHARE = 0.6
"""The probability that a wave that calls has the shooter roll in its midst, not the timer."""
STREAM_MS = (1_000, 3_000, 8_000)
"""The choices for how long a wave keeps sending, unless it only releases stored actions."""
LEADS_MS = (20, 40, 80, 160, 320, 640)
"""The choices for how long a wave starts before its moment. A party's flood passes in 100 ms."""
AIMED_LEAD_MS = 2_000
"""How long an aimed wave starts before the automatic roll, so that blocks are full by then."""
OVERDUE_MS = 1_000
"""Once the automatic roll is this late, the attack counts as working, and goes on."""
COPIES = 8
"""How often the cheaters send each frame of a wave that repeats."""
VARIANTS = 8
"""How many different lists of operations one wave signs."""

_ACTIONS_HIDDEN = s.OmitFrames(frames=("action",))
_SILENCES = (s.OmitFrames(), s.OmitFrames(frames=("proposal",)))
_LINE_BET = game.PlaceBet(0, CrapsBet.PASS, 0, 10)
_FIELD_BET, _FIELD_DOWN = (
    game.PlaceBet(0, CrapsBet.FIELD, 0, 5),
    game.TakeDown(0, CrapsBet.FIELD, 0),
)
_PLAY: tuple[AnyOperation, ...] = (
    game.Sit(0), game.Sit(0), game.Leave(0), _LINE_BET, _FIELD_BET, _FIELD_DOWN, game.Ready(0),
    game.Ready(0, game.STAY_READY), game.Ready(0, game.STOP_STAYING_READY), game.Roll(0),
    game.PassDice(0), game.Tick(0), game.Rebuy(), game.Finish(0), game.CreateSession(1),
    game.SetPaused(1), game.Reduce(0, CrapsBet.FIELD, 0, 1), game.Working(0, CrapsBet.FIELD, 0, 2),
    game.PlaceBets(0, ((CrapsBet.PLACE, 6, 6), (CrapsBet.PLACE, 8, 6))), game.Ready(0, 0, 1),
)  # fmt: skip
_MANAGEMENT: tuple[AnyOperation, ...] = (
    SetVote(1), Remove(0), EndGame(), OpenHall(), ReportAbsent(tuple(range(300, 364))),
)  # fmt: skip
"""Operations that a guest server refuses, so that only a validator can send them for a phone."""

Script: TypeAlias = Iterator[None]
"""A part of the attack, which yields to wait for the next tick."""


class _Phone(msgspec.Struct):
    """An invented guest. `seq` numbers the last action that it has signed."""

    key: Signer
    slot: int
    seq: int = 0


class _Wave(msgspec.Struct, frozen=True):
    """What the seed has drawn for one wave. Each action has one of the `variants`."""

    tactics: Sequence[Tactic]
    variants: Sequence[Sequence[AnyOperation]]
    batch_size: int


class PhoneFloodAttack:
    """Carries out a resolved `phone-flood` fault. Call `tick` every `TICK_MS`, then `stop`."""

    def __init__(
        self, fault: s.PhoneFlood, cluster: ReplicaCluster, cheats: CheatDriver, rng: random.Random
    ) -> None:
        """Prepare the attack of the `scripted` cheaters, or else of a holder of the code."""
        self._fault, self._cluster, self._cheats, self._rng = fault, cluster, cheats, rng
        self._network = cluster.network
        self._cheater = next(iter(cheats.hosts), None)
        self._senders_in_turn = itertools.cycle(cheats.hosts)
        self._phones: list[_Phone] = []
        self._shooter: _Phone | None = None
        self._omissions: list[s.Cheat] = []
        self._actions_left = fault.actions[0]
        self._script = self._attack()

    def tick(self) -> None:
        """Take the attack's next step."""
        self._hold_dice()
        next(self._script)

    def stop(self) -> None:
        """Let the cheater behave again."""
        while self._omissions:
            self._cheats.stop(self._omissions.pop())

    @property
    def is_working(self) -> bool:
        """True while the automatic roll is overdue."""
        age_ms = self._betting_ms()
        return age_ms is not None and age_ms > self._window_ms() + OVERDUE_MS

    def _attack(self) -> Script:
        yield from self._seat_phones()
        assert self._fault.tactics != "some", "the fault must be resolved"
        tactics = every_tactic = self._fault.tactics
        while True:
            if self._phones and (self._actions_left > 0 or self.is_working):
                yield from self._run_wave(self._draw_wave(tactics))
                tactics = tuple(each for each in every_tactic if self._rng.random() < TACTIC_SHARE)
            yield

    # Seats.

    def _seat_phones(self) -> Script:
        """Admit the scenario's honest guests, whose slots are fixed, and then invent phones."""
        cluster, network = self._cluster, self._network
        while len(self._final.membership.members) < len(network.hosts):
            cluster.approve_newcomers(range(len(cluster.replicas), len(network.hosts)))
            yield
        sponsor = cluster.honest[0] if self._cheater is None else self._cheater
        invented = [cluster.invent_phone(number) for number in range(self._fault.phones[0])]
        for first in range(0, len(invented), MEMBER_OPERATIONS_MAX):
            keys, admissions = zip(*invented[first : first + MEMBER_OPERATIONS_MAX], strict=True)
            while not self._is_free(sponsor):
                yield
            slot = len(self._final.membership.members)
            cluster.submit(sponsor, *admissions)
            while len(self._final.membership.members) < slot + len(keys):
                yield
            self._phones += [_Phone(key, each) for each, key in enumerate(keys, slot)]
            if "hold-dice" in self._fault.tactics and self._shooter is None:
                self._shooter = self._phones.pop()
        yield

    def _hold_dice(self) -> None:
        """Keep one phone seated, awake and with a line bet. It rolls only with a wave's help."""
        phone, final = self._shooter, self._final
        if phone is None or final.game.accounts[phone.slot].seq < phone.seq:
            return
        session = final.game.sessions[0] if final.game.sessions else None
        index = None if session is None else session.seated_at(phone.slot)
        seat = None if session is None or index is None else session.seats[index]
        if seat is None or seat.sitting_out:
            action = self._sign(phone, (game.Sit(0), _LINE_BET))
            self._deliver(self._cluster.honest[0], [action])

    # Waves.

    def _draw_wave(self, tactics: Sequence[Tactic]) -> _Wave:
        if self._fault.aimed:
            return _Wave(tactics, [[game.Rebuy()]], max(BATCH_SIZES))
        rng = self._rng
        shapes = (self._smallest, self._longest, self._mixed, *[self._heaviest] * 3)
        kinds = rng.sample(shapes, rng.choice((1, 1, 1, 2)))
        variants = []
        for _ in range(VARIANTS):
            call = [rng.choice((game.Roll(0), game.Tick(0)))] if "call" in tactics else []
            variants.append(self._trim([*call, *rng.choice(kinds)()])[::-1])
        return _Wave(tactics, variants, rng.choice(BATCH_SIZES))

    def _run_wave(self, wave: _Wave) -> Script:
        self._network.trace.note(self._network.now_ms, -1, "wave", " ".join(wave.tactics))
        self._rng.shuffle(self._phones)
        for phone in self._phones:  # The nodes may have lost some of its actions.
            phone.seq = self._final.game.accounts[phone.slot].seq
        missing: list[Action] = []
        if "store" in wave.tactics:
            missing = [self._sign_any(phone, wave) for phone in self._phones]
            yield from self._send(self._fill(self._phones, wave), wave)
        yield from self._wait_for_moment()
        if self._cheater is not None:
            if "own-blocks" in wave.tactics:
                self._omit(_ACTIONS_HIDDEN)
            elif "silent" in wave.tactics:
                self._omit(self._rng.choice(_SILENCES))
        opening = missing or self._fill(self._senders(wave), wave)
        if self._shooter is not None and "call" in wave.tactics and self._rng.random() < ROLL_SHARE:
            opening.append(self._sign(self._shooter, (game.Roll(0),)))
        yield from self._send(opening, wave)
        aimed = self._fault.aimed
        until_ms = self._network.now_ms + (max(STREAM_MS) if aimed else self._rng.choice(STREAM_MS))
        while self._network.now_ms < until_ms or (aimed and self.is_working):
            if self._actions_left > 0 or self.is_working:
                yield from self._send(self._fill(self._senders(wave), wave), wave)
            yield
        self.stop()

    def _wait_for_moment(self) -> Script:
        """Wait until betting opens, until the shooter may roll, or until the automatic roll."""
        params, rng = self._cluster.params, self._rng
        moment_ms = rng.choice((0, params.betting_min_ms, self._window_ms()))
        if self._shooter is not None and rng.random() < TACTIC_SHARE:
            moment_ms = self._window_ms()  # That is what it holds the dice for.
        start_ms = max(moment_ms - rng.choice(LEADS_MS), 0)
        until_ms = self._network.now_ms + self._window_ms()  # An early roll can skip it.
        if aimed := self._fault.aimed:
            start_ms = max(self._window_ms() - AIMED_LEAD_MS, 0)
        while (aimed or self._network.now_ms < until_ms) and not self.is_working:
            age_ms = self._betting_ms()
            if age_ms is not None and start_ms <= age_ms < start_ms + max(LEADS_MS):
                return
            yield

    def _senders(self, wave: _Wave) -> Sequence[_Phone]:
        """Return all phones, or the first few that have not used up their burst allowance."""
        if "in-turn" not in wave.tactics or self.is_working:
            return self._phones
        accounts, clock_ms = self._final.game.accounts, self._clock_ms()
        fresh = [phone for phone in self._phones if accounts[phone.slot].free_ms <= clock_ms]
        return fresh[: 1 + len(self._phones) // 16]

    def _fill(self, phones: Sequence[_Phone], wave: _Wave) -> list[Action]:
        """Sign as many actions as each phone may have waiting."""
        accounts, actions = self._final.game.accounts, []
        for phone in phones:
            while phone.seq < accounts[phone.slot].seq + guest_budget.GUEST_ACTIONS_AHEAD_MAX:
                actions.append(self._sign_any(phone, wave))
        return actions

    def _omit(self, cheat: s.Cheat) -> None:
        self._omissions.append(cheat)
        self._cheats.start(cheat)

    # Operations. Each list is longer than an action may be, and `_trim` cuts it.

    def _smallest(self) -> list[AnyOperation]:
        return [self._rng.choice((game.Rebuy(), game.Ready(0), game.Sit(0)))]

    def _heaviest(self) -> list[AnyOperation]:
        """Return the most operations in few bytes. They are refused, and so quick to simulate."""
        count = guest_budget.GUEST_ACTION_OPERATIONS_MAX
        return [game.PlaceBets(0, ((CrapsBet.PASS, 0, 0),) * 15)] * (count // 15 + 1)

    def _longest(self) -> list[AnyOperation]:
        bet = game.PlaceBet(0, 255, 255, 2**52, 2**31)
        return [bet] * guest_budget.GUEST_ACTION_OPERATIONS_MAX

    def _mixed(self) -> list[AnyOperation]:
        choices = _PLAY if self._cheater is None else _PLAY + _MANAGEMENT
        count = self._rng.randint(1, guest_budget.GUEST_ACTION_OPERATIONS_MAX)
        return self._rng.choices(choices, k=count)

    def _trim(self, operations: list[AnyOperation]) -> list[AnyOperation]:
        """Drop the last operations until the rest fit a guest's action."""
        key, chain_id = self._phones[0].key, self._cluster.chain_id
        while (
            game.total_weight(operations) > guest_budget.GUEST_ACTION_OPERATIONS_MAX
            or len(sign_action(key, chain_id, 0, 2**16 - 1, operations).envelope)
            > guest_budget.GUEST_ACTION_BYTES_MAX
        ):
            operations.pop()
        return operations

    # Sending.

    def _sign(self, phone: _Phone, operations: Sequence[AnyOperation]) -> Action:
        phone.seq += 1
        return sign_action(phone.key, self._cluster.chain_id, phone.slot, phone.seq, operations)

    def _sign_any(self, phone: _Phone, wave: _Wave) -> Action:
        self._actions_left -= 1
        return self._sign(phone, self._rng.choice(wave.variants))

    def _send(self, actions: Sequence[Action], wave: _Wave) -> Script:
        """Send actions in batches, each to the nodes that the wave's tactics select."""
        rng, honest = self._rng, self._cluster.honest
        copies = COPIES if "repeat" in wave.tactics else 1
        for first in range(0, len(actions), wave.batch_size):
            batch = actions[first : first + wave.batch_size]
            # An honest node shows an action of its guest to all others.
            hosts = [rng.choice(honest)]
            if self._cheater is not None and "own-blocks" in wave.tactics:
                hosts = [self._cheater]
            elif self._cheater is not None and "show-some" not in wave.tactics:
                hosts = honest
            others = [host for host in honest if host != hosts[0]]
            if others and "equivocate" in wave.tactics:
                rival = rng.choice(others)
                hosts = [host for host in hosts if host != rival]
                yield from self._deliver_when_free(rival, self._conflicting(batch), copies)
            for host in hosts:
                yield from self._deliver_when_free(host, batch, copies)
            yield

    def _conflicting(self, actions: Sequence[Action]) -> list[Action]:
        """Return other actions with the same sequence numbers, except for the shooter's."""
        keys, chain_id = {phone.slot: phone.key for phone in self._phones}, self._cluster.chain_id
        operations = self._trim(self._rng.choice((self._smallest, self._longest))())
        return [
            sign_action(keys[each.player], chain_id, each.player, each.seq, operations)
            for each in actions
            if each.player in keys
        ]

    def _deliver_when_free(self, host: int, actions: Sequence[Action], copies: int) -> Script:
        """Wait for the previous requests to be read, as the client of a guest server must."""
        while self._cheater is None and not self._is_free(host):
            yield
        self._deliver(host, actions, copies)

    def _deliver(self, host: int, actions: Sequence[Action], copies: int = 1) -> None:
        """Give actions to a node: as frames from the cheaters, or else through its guest server."""
        network, replica = self._network, self._cluster.replicas[host]
        network.trace.count("flood_actions", len(actions))
        if self._cheater is not None:
            network.trace.note_attack(network.now_ms, self._cheater)
        if self._cheater is not None and host != self._cheater:
            for data in guest_batches(action.envelope for action in actions) * copies:
                network.transmit(next(self._senders_in_turn), host, data, may_drop=False)
            return

        def forward() -> None:
            checked = [replica.verify_action(action.envelope) for action in actions]
            envelopes = [action.envelope for action in checked if isinstance(action, Action)]
            network.perform(host, replica.forward(envelopes, network.clock(host)))

        network.when_free(host, forward)

    # The attacker's view of the table.

    @property
    def _final(self) -> ChainState:
        """The oldest final state of an honest node, so that all of them accept what follows it."""
        states = (self._cluster.replicas[host].final for host in self._cluster.honest)
        return min(states, key=lambda state: state.height)

    def _clock_ms(self) -> int:
        host = self._cluster.honest[0]
        return self._cluster.replicas[host].coordinator.timing.table_clock(
            self._network.clock(host)
        )

    def _window_ms(self) -> int:
        """Return the time from the start of betting to the automatic roll."""
        state = self._final.game
        session = state.sessions[0] if state.sessions else None
        return session.window_ms(state.params) if session else state.params.betting_max_ms

    def _betting_ms(self) -> int | None:
        """Return for how long betting has been open, or None if no timer runs."""
        state = self._final.game
        session = state.sessions[0] if state.sessions else None
        if session is None or session.phase is not Phase.BETTING or state.pause.is_paused:
            return None
        return self._clock_ms() - session.since_ms

    def _is_free(self, host: int) -> bool:
        return self._network.hosts[host].free_ms <= self._network.now_ms
