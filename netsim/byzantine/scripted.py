"""Cheaters that change their behavior during a run, as a scenario's `Cheat` faults prescribe.

Each cheater runs an honest replica, and all of them follow one script. They sign nothing that could
convict them. They only drop, delay, replay and falsify frames, close links, submit legal
operations, and make claims that nobody can disprove.
"""

import random
from collections import Counter
from collections.abc import Sequence
from functools import partial
from typing import Any

from msgspec.structs import asdict, replace

from consensus.crypto.signing import key_id, parse_envelope
from consensus.encoding import INT_MAX, Record, decode_as
from consensus.protocol.messages import (
    Blocks,
    Body,
    DealMessage,
    Draft,
    FrameType,
    Proposal,
    StateChunk,
    VoteKind,
    frame,
    gossiped_actions,
    parse_frame,
    parse_vote,
)
from netsim.byzantine.consensus_attacks import HonestStrategy
from netsim.checkers.invariants import quorum_of
from netsim.cluster.players import RandomPlayer, create_session
from netsim.cluster.replica_cluster import ReplicaCluster
from netsim.model.distributions import US_PER_MS, Window
from netsim.scenario import schema as s
from netsim.scenario.targets import COUNTED_AS
from node.game.operations import Leave, Rebuy, SetPaused
from node.replica.membership import Remove, RenewEpoch, ReportAbsent, SetLocked, SetVote
from node.replica.mempool import AnyOperation
from node.replica.state import ChainState

TICK_MS = 50
"""Interval at which the cheaters act and replay frames. It is shorter than any view timeout."""
STATUS_MS = 2_000
"""Interval at which a cheater with the `lie` fault sends lies that no peer has asked for.

It sends a false status message, and submits a false absence report or a request for a new epoch.
"""
RENEWAL_SHARE = 0.25
"""The probability that a lying cheater asks for a new epoch instead of reporting peers as absent.

It is small, because most other faults have an effect only if an epoch lasts a while.
"""
RESIZE_SHARE = 0.2
"""The probability that a forgery changes a length. Most of those do not get past the decoder."""
MEDDLE_MS = 2_000
"""Interval at which the cheaters submit operations during a `meddle` fault."""
REQUEST_SHARE = 0.5
"""The probability per turn that a cheater asks for its lost vote, or approves the next newcomer."""
VETO_MS = 25_000
"""How long after healing cheaters with a veto go on meddling. It covers two automatic rolls."""

_SILENCE = s.OmitFrames(at=Window(0, 0), direction="both")


class Scripted(HonestStrategy):
    """Cheats as the scenario's faults say, such as `omit`, `lie` and `meddle`."""


class CheatDriver:
    """Carries out a scenario's `Cheat` faults for the Byzantine hosts of one table.

    These are the hosts with the strategy `scripted`. The driver intercepts all frames on their
    links, and drops, delays or falsifies them as the active faults prescribe.
    """

    def __init__(
        self,
        scenario: s.Scenario,
        cluster: ReplicaCluster,
        hosts: Sequence[int],
        rng: random.Random,
    ) -> None:
        """Intercept all frames to and from `hosts`. They act honestly until a cheat starts."""
        self.hosts = hosts
        self.is_suspended = False
        """While this is True, the cheaters behave like honest nodes, except as `VETO_MS` says."""
        self.uses: Counter[s.Cheat] = Counter()
        """How often each cheat has affected a frame or a link."""
        self._cluster, self._network, self._rng = cluster, cluster.network, rng
        self._active: list[s.Cheat] = []
        self._is_healed, self._is_acting = False, True
        self._received: dict[str, bytes] = {}  # the newest frame of each kind from an honest node
        self._refused: list[tuple[int, int]] = []  # the closed links, as (cheater, peer)
        self._scenario, self._healed_ms = scenario, 0
        self._censored: dict[bytes, int] = {}  # action -> number of rolls before it was first seen
        if hosts:
            self._network.should_drop = self._intercept
            self._network.at(TICK_MS, self._tick)

    @property
    def has_quorum(self) -> bool:
        """True if the cheaters are a quorum by themselves, against which nothing is promised."""
        sets = (
            self._cluster.replicas[host].final.membership.validator_slots for host in self.hosts
        )
        return any(sum(map(slots.count, self.hosts)) >= quorum_of(len(slots)) for slots in sets)

    def start(self, cheat: s.Cheat) -> None:
        """Start a cheat, in addition to those that are active."""
        self._network.trace.count("cheats")
        self._active.append(cheat)

    def stop(self, cheat: s.Cheat) -> bool:
        """Try to end the misbehavior `cheat`, and return True if it has ended.

        A cheat cannot end after `heal`, which fixes the cheaters' behavior for the rest of the run.
        """
        if not self._is_healed:
            self._active.remove(cheat)
        return not self._is_healed

    def heal(self, *, is_silent: bool) -> None:
        """Keep the cheaters' behavior constant from now on. Call this when the other faults end.

        The cheats that are active now continue for the rest of the run. If `is_silent` is true,
        the cheaters also drop all frames, and keep their links open.
        """
        self._is_healed, self._healed_ms = True, self._network.now_ms
        if is_silent:
            self._active = [_SILENCE, *self._meddling()]

    def stop_acting(self) -> None:
        """Make the cheaters stop submitting player actions, so that the table can become idle."""
        self._is_acting = False

    def replay(self, cheat: s.ReplayFrames, end_ms: int) -> None:
        """Make the cheaters replay frames to honest peers until the virtual time `end_ms`.

        For each kind of frame that `cheat` selects, they replay the newest one that they have
        received from an honest node.
        """
        network = self._network
        network.trace.count("cheats")
        frames = [
            _without_shares(data) for kind, data in self._received.items() if _selects(cheat, kind)
        ]

        def send_burst() -> None:
            for cheater, peer in self._links(cheat):
                self._use(cheat, cheater)
                for _ in range(-(-cheat.per_s * TICK_MS // 1_000)):
                    network.transmit(cheater, peer, self._rng.choice(frames), may_drop=False)
            if network.now_ms + TICK_MS < end_ms:
                network.at(network.now_ms + TICK_MS, send_burst)

        if frames:
            send_burst()

    def _meddling(self) -> list[s.Meddle]:
        return [cheat for cheat in self._active if isinstance(cheat, s.Meddle)]

    def _in_force(self) -> Sequence[s.Cheat]:
        if not self.is_suspended:
            return self._active
        return self._meddling() if self._network.now_ms < self._healed_ms + VETO_MS else ()

    def _use(self, cheat: s.Cheat, cheater: int) -> None:
        self.uses[cheat] += 1
        self._network.trace.note_attack(self._network.now_ms, cheater)

    def _links(self, cheat: s.Cheat) -> list[tuple[int, int]]:
        """Return the links to which a cheat applies, as (running cheater, honest peer)."""
        peers = [peer for peer in self._cluster.honest if _targets(cheat, peer)]
        return [(host, peer) for host in self.hosts if self._network.is_up(host) for peer in peers]

    def _intercept(self, sender: int, receiver: int, data: bytes) -> bool:
        """Apply the active cheats to a frame, and return True if the network must drop it.

        If a cheat delays or falsifies the frame, this method sends the replacement itself.
        """
        is_outgoing = sender in self.hosts
        if is_outgoing == (receiver in self.hosts):
            return False
        kind = kind_of(data)
        cheater, peer = (sender, receiver) if is_outgoing else (receiver, sender)
        if not is_outgoing:
            self._received[kind] = data
        lie, delay_ms = None, 0
        for cheat in self._in_force():
            if isinstance(cheat, s.Meddle):
                if (
                    not is_outgoing
                    and kind in {"action", "proposal"}
                    and self._censors(cheat, cheater, data)
                ):
                    return True
                continue
            if not _targets(cheat, peer):
                continue
            if not isinstance(cheat, s.FrameCheat):
                return True  # The link is refused.
            match cheat if _selects(cheat, kind) else None:
                case s.OmitFrames(direction=direction):
                    if direction != ("in" if is_outgoing else "out"):
                        self._use(cheat, cheater)
                        return True
                case s.DelayFrames(delay=delay) if is_outgoing:
                    self._use(cheat, cheater)
                    delay_ms = delay.mean_us // US_PER_MS
                case s.Lie(share=share) as drawn if is_outgoing:
                    lie = drawn if share == 1 or self._rng.random() < share else lie
                case _:
                    pass
        changed = _first_item(data) if delay_ms else data
        if lie is not None and (false := self._falsify(lie, changed)) is not changed:
            self._use(lie, cheater)
            changed = false
        if changed is data and not delay_ms:
            return False
        send = partial(self._network.transmit, sender, receiver, changed, may_drop=False)
        self._network.at(self._network.now_ms + delay_ms, send)
        return True

    def _victims(self, cheat: s.Meddle) -> list[int]:
        """Return the honest players that a cheat targets, and their guests."""
        peers = [peer for peer in self._cluster.honest if _targets(cheat, peer)]
        guests = enumerate(self._scenario.table.guests, self._scenario.table_size)
        return [*peers, *(guest for guest, host in guests if host in peers)]

    def _censors(self, cheat: s.Meddle, cheater: int, data: bytes) -> bool:
        """Return True if an action or a proposal carries an action that `cheat` keeps out."""
        cluster, final = self._cluster, self._cluster.replicas[cheater].final
        spared = () if isinstance(cheat, s.Censor) else final.membership.validator_slots
        kids = [key_id(cluster.identity_of(v)) for v in self._victims(cheat) if v not in spared]
        rolls = sum(session.rolls for session in final.game.sessions if session is not None)
        return any(
            not cheat.late or self._censored.setdefault(action, rolls) == rolls
            for action in _actions_in(data)
            if parse_envelope(action).kid in kids
        )

    def _meddle(self, cheat: s.Meddle) -> None:
        """Let each cheater play a turn. They all add the same operation, so that motions add up."""
        cluster, rng, scenario = self._cluster, self._rng, self._scenario
        victim = rng.choice(self._victims(cheat) or self.hosts)
        final = cluster.replicas[self.hosts[0]].final
        choices: list[AnyOperation] = [
            SetVote(0), ReportAbsent((victim,)), Remove(victim), RenewEpoch(final.membership.epoch),
            SetPaused(1), SetLocked(1), create_session(cluster.params), Leave(0), Rebuy(),
        ]  # fmt: skip
        choices += (SetPaused(0), SetLocked(0)) * 4  # Few attacks work at a paused or locked table.
        rng.shuffle(choices)
        if any(member.dropped for member in final.membership.members):
            choices.remove(SetVote(0))  # They need their votes to keep that member out.
        shared = min(choices, key=partial(self._honest_votes_after, final))
        for host in self.hosts:
            replica = cluster.replicas[host]
            if replica.pending:
                continue
            operations = [*RandomPlayer(host, rng, scenario.workload).next_operations(replica)]
            newcomer = len(replica.final.membership.members)
            if rng.random() < REQUEST_SHARE:
                if not replica.is_validator:
                    operations.append(SetVote(1))
                elif newcomer < scenario.player_count:
                    admit = cluster.approval_of(newcomer, host)
                    # One validator must not be able to give a phone more than the buy-in.
                    operations += (replace(admit, stack=admit.stack + 1 + host), admit)
            self._use(cheat, host)
            cluster.submit(host, *operations, shared)

    def _honest_votes_after(self, final: ChainState, operation: AnyOperation) -> int:
        """Return how many honest members vote next epoch if all cheaters submit `operation` now."""
        trial = final.membership.fork()
        if isinstance(operation, SetVote | ReportAbsent | RenewEpoch | SetLocked):
            for host in self.hosts:
                trial.apply(host, operation, final.time_ms)
        slots = trial.next_validators() or trial.validator_slots
        return sum(slot not in self.hosts for slot in slots)

    def _falsify(self, lie: s.Lie, data: bytes) -> bytes:
        return self._falsify_bytes(data) if lie.values == "bytes" else self._falsify_number(data)

    def _falsify_bytes(self, data: bytes) -> bytes:
        """Return the frame with a change in one of its byte strings or lists, if it has any."""
        frame_type, message = parse_frame(data)
        if not isinstance(message, Record):
            return data[:1] + bytes(_forge(data[1:], self._rng))
        forged = _forge(message, self._rng)
        return data if forged == message else frame(frame_type, forged)

    def _falsify_number(self, data: bytes) -> bytes:
        """Return the frame with one random integer field of its message changed to a false value.

        Only fields that no signature covers are changed. A frame without any is returned as it is.
        """
        frame_type, message = parse_frame(data)
        if not isinstance(message, Record) or frame_type is FrameType.CERTIFICATE:
            return data
        numbers = [item for item in asdict(message).items() if isinstance(item[1], int)]
        if not numbers:
            return data
        name, value = self._rng.choice(numbers)
        lie = self._rng.choice((0, max(value - 1, 0), value + 1, value + 1_000_000, INT_MAX))
        return frame(frame_type, replace(message, **{name: lie}))

    def _tick(self) -> None:
        network = self._network
        network.at(network.now_ms + TICK_MS, self._tick)
        active = self._in_force()
        self._refuse_links([cheat for cheat in active if isinstance(cheat, s.RefuseLinks)])
        if network.now_ms % STATUS_MS == 0:
            for cheat in active:
                if isinstance(cheat, s.Lie):
                    self._lie_unasked(cheat)
        if not active or not self._is_acting or self.has_quorum:
            return
        if not (meddling := self._meddling()):
            self._act()
        elif network.now_ms % MEDDLE_MS == 0:
            self._meddle(self._rng.choice(meddling))

    def _lie_unasked(self, cheat: s.Lie) -> None:
        """Make the Byzantine hosts send false messages that no peer has requested.

        Each host sends its status message to the peers that `cheat` targets. If `cheat` also
        applies to action frames, each Byzantine validator falsely reports those peers as absent, or
        asks for a new epoch. Call this repeatedly, because the honest replica inside a Byzantine
        host withdraws a false absence report as soon as the report is final.
        """
        links = self._links(cheat)
        for link in links:
            self._network.link_up(*link)  # Only the cheater's replica takes this for a new link.
        if not self._is_acting or not _selects(cheat, "action"):
            return
        report = ReportAbsent(tuple(sorted({peer for _, peer in links})))
        for host in self.hosts:
            replica = self._cluster.replicas[host]
            if replica.is_validator and not replica.pending:
                self._use(cheat, host)
                renewal = RenewEpoch(replica.final.membership.epoch)
                self._cluster.submit(
                    host, renewal if self._rng.random() < RENEWAL_SHARE else report
                )

    def _refuse_links(self, cheats: Sequence[s.RefuseLinks]) -> None:
        """Close the links between the cheaters and the peers that `cheats` target.

        Links that an earlier call closed are reopened if no cheat targets them any more.
        """
        network, refused = self._network, []
        for cheat in cheats:
            for cheater, peer in self._links(cheat):
                self._use(cheat, cheater)
                refused.append((cheater, peer))
                network.link_down(cheater, peer)
                network.link_down(peer, cheater)
        for cheater, peer in self._refused:
            if (cheater, peer) not in refused:
                network.reconnect(cheater, peer)
        self._refused = refused

    def _act(self) -> None:
        """Let each idle cheater submit a harmless action while an honest action is pending.

        A cheater that leads a view then has something to put into its block, even if it censors the
        honest actions.
        """
        cluster = self._cluster
        if any(replica.pending for replica in cluster.running_honest().values()):
            for host in self.hosts:
                if not cluster.replicas[host].pending:
                    cluster.submit(host, SetVote(1))


def kind_of(data: bytes) -> str:
    """Return the name by which scenarios refer to this kind of frame, such as "proposal".

    `FRAME_KINDS` lists the names. The frame must be well-formed.
    """
    if data[0] == FrameType.VOTE:
        return VoteKind(parse_vote(parse_envelope(data[1:]).payload).kind).name.lower()
    frame_type = COUNTED_AS.get(FrameType(data[0]), FrameType(data[0]))
    return frame_type.name.lower().replace("_", "-")


def _forge(value: Any, rng: random.Random) -> Any:  # noqa: ANN401  (any part of a message)
    """Return `value` with one change at any depth."""
    if isinstance(value, Record):
        names = [name for name, each in asdict(value).items() if each and not isinstance(each, int)]
        chosen = rng.sample(names, min(len(names), 1))
        return replace(value, **{name: _forge(getattr(value, name), rng) for name in chosen})
    if isinstance(value, int):
        return value ^ (1 << rng.randrange(8))
    if not value:
        return value
    items, at = list(value), rng.randrange(len(value))
    if rng.random() < RESIZE_SHARE:
        items[at : at + 1] *= rng.choice((0, 2))
    else:
        items[at] = _forge(items[at], rng)
    return type(value)(items)


def _actions_in(data: bytes) -> Sequence[bytes]:
    """Return the signed actions in a frame of the kind "action" or "proposal"."""
    _, message = parse_frame(data)
    if isinstance(message, Draft | Proposal):
        return decode_as(message.body, Body).actions
    return gossiped_actions(data)


def _targets(cheat: s.Cheat, peer: int) -> bool:
    return isinstance(cheat.peers, str) or peer in cheat.peers


def _selects(cheat: s.FrameCheat, kind: str) -> bool:
    return isinstance(cheat.frames, str) or kind in cheat.frames


def _without_shares(data: bytes) -> bytes:
    """Remove the encrypted secret shares from a DEAL frame. Return other frames unchanged.

    The smaller frame uses up less of the CPU time that its receiver allows the sender (the work
    budget). Its signature stays valid, because the signature does not cover the shares.
    """
    if data[0] != FrameType.DEAL:
        return data
    return frame(FrameType.DEAL, replace(decode_as(data[1:], DealMessage), box=b""))


def _first_item(data: bytes) -> bytes:
    """Cut a block or state response down to its first item. Return other frames unchanged.

    A cheater uses this to slow down a node that is catching up: the node still sees progress, so it
    keeps asking the cheater.
    """
    frame_type, message = parse_frame(data)
    match message:
        case Blocks(blocks=blocks):
            return frame(frame_type, replace(message, blocks=blocks[:1]))
        case StateChunk(leaves=leaves, paths=paths):
            return frame(frame_type, replace(message, leaves=leaves[:1], paths=paths[:1]))
        case _:
            return data
