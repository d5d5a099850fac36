"""Cheaters that change their behavior during a run, as a scenario's `Cheat` faults prescribe.

Each cheater runs an honest replica, and all of them follow one script. They sign nothing that could
convict them. They only drop, delay and replay frames, falsify unsigned numbers, close links, and
make claims that nobody can disprove.
"""

import random
from collections import Counter
from collections.abc import Sequence
from functools import partial

from msgspec.structs import asdict, replace

from consensus.crypto.signing import parse_envelope
from consensus.encoding import INT_MAX, Record, decode_as
from consensus.protocol.messages import (
    Blocks,
    DealMessage,
    FrameType,
    StateChunk,
    VoteKind,
    frame,
    parse_frame,
    parse_vote,
)
from netsim.byzantine.consensus_attacks import HonestStrategy
from netsim.cluster.craps_cluster import CrapsCluster
from netsim.model.distributions import US_PER_MS, Window
from netsim.scenario import schema as s
from node.replica.membership import RenewEpoch, ReportAbsent, SetVote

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

_SILENCE = s.OmitFrames(at=Window(0, 0), direction="both")


class Scripted(HonestStrategy):
    """Cheats as the scenario's `omit`, `delay`, `replay`, `lie` and `refuse-links` faults say."""


class CheatDriver:
    """Carries out a scenario's `Cheat` faults for the Byzantine hosts of one table.

    These are the hosts with the strategy `scripted`. The driver intercepts all frames on their
    links, and drops, delays or falsifies them as the active faults prescribe.
    """

    def __init__(self, cluster: CrapsCluster, hosts: Sequence[int], rng: random.Random) -> None:
        """Intercept all frames to and from `hosts`. They act honestly until a cheat starts."""
        self.hosts = hosts
        self.is_suspended = False
        """While this is True, the cheaters behave like honest nodes."""
        self.uses: Counter[s.Cheat] = Counter()
        """How often each cheat has affected a frame or a link."""
        self._cluster, self._network, self._rng = cluster, cluster.network, rng
        self._active: list[s.Cheat] = []
        self._is_healed, self._is_acting = False, True
        self._received: dict[str, bytes] = {}  # the newest frame of each kind from an honest node
        self._refused: list[tuple[int, int]] = []  # the closed links, as (cheater, peer)
        if hosts:
            self._network.should_drop = self._intercept
            self._network.at(TICK_MS, self._tick)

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
        they are replaced by dropping all frames.
        """
        self._is_healed = True
        if is_silent:
            self._active = [_SILENCE]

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
        if is_outgoing == (receiver in self.hosts) or self.is_suspended:
            return False
        kind = kind_of(data)
        cheater, peer = (sender, receiver) if is_outgoing else (receiver, sender)
        if not is_outgoing:
            self._received[kind] = data
        lie, delay_ms = None, 0
        for cheat in self._active:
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
                case s.Lie() if is_outgoing:
                    lie = cheat
                case _:
                    pass
        changed = _first_item(data) if delay_ms else data
        if lie is not None and (false := self._falsify(changed)) is not changed:
            self._use(lie, cheater)
            changed = false
        if changed is data and not delay_ms:
            return False
        send = partial(self._network.transmit, sender, receiver, changed, may_drop=False)
        self._network.at(self._network.now_ms + delay_ms, send)
        return True

    def _falsify(self, data: bytes) -> bytes:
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
        active = () if self.is_suspended else self._active
        self._refuse_links([cheat for cheat in active if isinstance(cheat, s.RefuseLinks)])
        if network.now_ms % STATUS_MS == 0:
            for cheat in active:
                if isinstance(cheat, s.Lie):
                    self._lie_unasked(cheat)
        if active and self._is_acting:
            self._act()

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
    frame_type = FrameType.PROPOSAL if data[0] == FrameType.DRAFT else FrameType(data[0])
    return frame_type.name.lower().replace("_", "-")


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
