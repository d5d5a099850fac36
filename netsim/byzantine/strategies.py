"""Byzantine strategies for craps tables, and the registry of strategy names for scenarios."""

import random
from collections.abc import Callable, Mapping, Sequence
from typing import Any, override

from msgspec.structs import replace

from consensus.crypto.signing import Domain, build_envelope, key_id, parse_envelope
from consensus.encoding import Digest, decode_as, digest, encode
from consensus.protocol.effects import Now, Persist, RequestEntropy, Send
from consensus.protocol.messages import BlockHash, Body, FrameType, Header, Status, body_hash, frame
from consensus.simplex.coordinator import CLOCK_LEAD_MS_MAX
from consensus.vss.reveal import RevealPayload
from netsim.byzantine import consensus_attacks as a
from netsim.byzantine.consensus_attacks import Adversary, HonestStrategy, LeaderStrategy, Sends
from netsim.byzantine.memory_flood import MemoryFlooder
from netsim.byzantine.node_pair import NodePair, view_of
from netsim.byzantine.provable_attacks import (
    DoubleAcker,
    DoubleDealer,
    DoubleProposer,
    DoubleVoter,
    FalseAccuser,
    FalseDealer,
)
from netsim.byzantine.request_flood import RequestFlooder
from netsim.byzantine.scripted import Scripted
from netsim.cluster.adversary import AdversaryContext
from netsim.model.host import SimulatedNode
from netsim.scenario.schema import SCRIPTED
from node.game.operations import PlaceBet, Roll, Sit, TakeDown
from node.replica.effects import PeerId
from node.replica.mempool import ACTIONS_AHEAD_MAX, ActionBody, AnyOperation, sign_action
from node.replica.replica import Replica

FLOOD_FRAMES = 10
"""Junk frames in one burst of `Flooder`. More would only slow down the simulation."""
HOUR_MS = 3_600_000
INVALID_BETS_PER_ACTION = 400
"""Invalid bets per action. Up to 2,800 would fit, but would only slow down the simulation."""
_CENTER_STAKE, _NUMBER_STAKE = 1_000, 1_980
"""Large stakes, in chips, for a center bet such as any seven and for a bet on a number.

The default table limits allow them. Six such bets on numbers together exceed the default buy-in.
"""
_REVEALS = (FrameType.REVEAL, FrameType.REVEAL_PATHS)
_WITHHELD_BY_COALITION = (FrameType.VOTE, FrameType.CERTIFICATE, *_REVEALS)
_PASS, _PLACE, _FIELD, _ANY_SEVEN = 1, 9, 16, 18


class ShareWithholder(HonestStrategy):
    """Never reveals its shares of a roll, even on request."""

    @override
    def on_send(self, adversary: Adversary, send: Send[PeerId]) -> Sends:
        """Drop all REVEAL and REVEAL_PATHS frames."""
        return () if send.frame[0] in _REVEALS else (send,)


class FalseSharer(HonestStrategy):
    """Falsifies about half of the dice shares that it reveals, and signs them."""

    @override
    def on_send(self, adversary: Adversary, send: Send[PeerId]) -> Sends:
        """Falsify about half of the dice shares in an outgoing REVEAL frame, and sign it again."""
        if send.frame[0] != FrameType.REVEAL:
            return (send,)
        reveal = decode_as(parse_envelope(send.frame[1:]).payload, RevealPayload)
        false_shares = tuple(
            share if not share or adversary.rng.random() < 0.5 else digest("false", share)
            for share in reveal.shares
        )
        payload = encode(replace(reveal, shares=false_shares))
        return (Send(send.to, frame(FrameType.REVEAL, adversary.sign(Domain.REVEAL, payload))),)


class TimeLiar(HonestStrategy):
    """Reports a false wall-clock time in its status responses and block headers."""

    @override
    def on_send(self, adversary: Adversary, send: Send[PeerId]) -> Sends:
        """Shift the time in a STATUS response or proposal by a random amount."""
        shift_ms = adversary.rng.choice((-HOUR_MS, -5_000, 2_900, 5_000, HOUR_MS))
        if send.frame[0] == FrameType.STATUS:
            status = decode_as(send.frame[1:], Status)
            # Requests do not affect clocks, and changing their time would invalidate the response.
            if status.ask:
                return (send,)
            shifted = replace(status, wall_ms=max(status.wall_ms + shift_ms, 0))
            return (Send(send.to, frame(FrameType.STATUS, shifted)),)
        block = a.read_proposal(send.frame)
        if block is None:
            return (send,)
        header, body = block
        shifted_header = replace(header, time_ms=max(header.time_ms + shift_ms, 1))
        return a.send_to_all(adversary.others, adversary.proposal(shifted_header, body))


class Flooder(HonestStrategy):
    """Sends bursts of random bytes, replayed frames and corrupted frames."""

    def __init__(self) -> None:
        self._received: list[bytes] = []

    @override
    def on_receive(self, adversary: Adversary, sender: int, data: bytes) -> Sends:
        """After 20% of the received frames, send a burst of junk to one random peer."""
        rng = adversary.rng
        self._received.append(data)
        del self._received[:-100]
        peer = rng.choice(adversary.others)
        for _ in range(FLOOD_FRAMES if rng.random() < 0.2 else 0):
            match rng.randrange(4):
                case 0:
                    junk = rng.randbytes(rng.randrange(1, 200))
                case 1:
                    junk = rng.choice(self._received)
                case 2:
                    junk = bytes((rng.choice(tuple(FrameType)),)) + rng.randbytes(40)
                case _:
                    junk = a.flip_bit(rng.choice(self._received), rng)
            yield Send(peer, junk)


class Thief(LeaderStrategy):
    """A leader that tampers with its blocks to steal chips, for example by forging actions."""

    @override
    def lead(self, adversary: Adversary, send: Send[PeerId], header: Header, body: Body) -> Sends:
        """Corrupt 60% of the proposals, in the block's body or in its state root.

        In the body, the attacker forges or repeats a player's action, or drops or corrupts a system
        item, such as the settlement of a roll.
        """
        if adversary.rng.random() < 0.4:
            return (send,)
        match adversary.rng.randrange(5):
            case 0:
                body = replace(body, actions=(*body.actions, self._forge_action(adversary)))
            case 1 if body.actions:
                body = replace(body, actions=(*body.actions, body.actions[0]))
            case 2 if body.system:
                body = replace(body, system=body.system[1:])
            case 3 if body.system:
                corrupted = a.flip_bit(body.system[-1], adversary.rng)
                body = replace(body, system=(*body.system[:-1], corrupted))
            case _:
                header = replace(header, state_root=digest("richer", header.state_root))
        header = replace(header, body_hash=body_hash(body))
        return a.send_to_all(adversary.others, adversary.proposal(header, body))

    def _forge_action(self, adversary: Adversary) -> bytes:
        victim = adversary.rng.choice(adversary.others)
        seq = adversary.replica.final.game.accounts[victim].seq + 1
        payload = encode(ActionBody(seq, (PlaceBet(0, 1, 0, 500), TakeDown(0, 9, 6))))
        identity = adversary.replica.setup.members[victim].identity
        return build_envelope(key_id(identity), payload, adversary.rng.randbytes(64))


class DoubleBettor(HonestStrategy):
    """Attempts a double spend: it sends two actions with one sequence number to different peers."""

    @override
    def on_receive(self, adversary: Adversary, sender: int, data: bytes) -> Sends:
        """Occasionally send each half of the peers a different large bet."""
        if data[0] not in a.BLOCK_FRAME_TYPES or adversary.rng.random() < 0.7:
            return ()
        seq = _next_seq(adversary)
        left, right = (
            _action_frame(adversary, seq, [[2, 0], [4, 0, kind, 0, _CENTER_STAKE, 0]])
            for kind in (_FIELD, _ANY_SEVEN)
        )
        left_peers, right_peers = adversary.random_halves()
        return [*a.send_to_all(left_peers, left), *a.send_to_all(right_peers, right)]


class Overspender(HonestStrategy):
    """Bets more chips than it has, using both its next sequence number and later ones."""

    @override
    def on_receive(self, adversary: Adversary, sender: int, data: bytes) -> Sends:
        """Occasionally broadcast actions whose bets together exceed the initial stack."""
        if data[0] not in a.BLOCK_FRAME_TYPES or adversary.rng.random() < 0.7:
            return ()
        seq = _next_seq(adversary)
        stakes = [[4, 0, _PLACE, number, _NUMBER_STAKE, 0] for number in (4, 5, 6, 8, 9, 10)]
        stakes += [[4, 0, _FIELD, 0, _NUMBER_STAKE, 0], [4, 0, _ANY_SEVEN, 0, _CENTER_STAKE, 0]]
        bets = [[2, 0], *stakes, [4, 0, _FIELD, 0, 2**53 - 1, 0]]
        seqs = seq, seq + adversary.rng.randrange(1, 59)
        return a.send_to_all(
            adversary.others, *(_action_frame(adversary, number, bets) for number in seqs)
        )


class InvalidBetSpammer(HonestStrategy):
    """Tries to fill blocks with signed bets that will be refused."""

    def __init__(self) -> None:
        self._seq = 0

    @override
    def on_receive(self, adversary: Adversary, sender: int, data: bytes) -> Sends:
        """Submit actions full of invalid bets, until a mempool would accept no more of them."""
        first = _next_seq(adversary)
        for seq in range(max(self._seq, first), first + ACTIONS_AHEAD_MAX):
            self._seq = seq + 1
            yield from _submit_action(
                adversary, seq, [PlaceBet(0, _FIELD, 0, 2**53 - 1)] * INVALID_BETS_PER_ACTION
            )


class FastClockLeader(HonestStrategy):
    """Tries to roll before others can bet, by running its clock as far ahead as peers tolerate."""

    def __init__(self) -> None:
        self._seq = 0

    @override
    def on_receive(self, adversary: Adversary, sender: int, data: bytes) -> Sends:
        """Try to end betting early: put future times into blocks, and keep requesting the roll.

        After each received block, the attacker sits down, bets and requests the roll in one action.
        """
        timing = adversary.context.node.coordinator.timing
        if "table_clock" not in vars(timing):  # each epoch has a new `timing` object
            true_clock = timing.table_clock
            ahead_ms = CLOCK_LEAD_MS_MAX - 50
            timing.table_clock = lambda now: true_clock(now) + ahead_ms  # type: ignore[method-assign]
        seq = _next_seq(adversary)
        if data[0] not in a.BLOCK_FRAME_TYPES or seq <= self._seq:
            return ()
        self._seq = seq
        return _submit_action(adversary, seq, [Sit(0), PlaceBet(0, _PASS, 0, 10), Roll(0)])


def _submit_action(adversary: Adversary, seq: int, operations: Sequence[AnyOperation]) -> Sends:
    """Sign a player action, and return the effects that send it to all other validators.

    The action is also added to the adversary's own mempool.
    """
    context = adversary.context
    action = sign_action(context.player_key, context.chain_id, adversary.index, seq, operations)
    adversary.replica._mempool.add(action)  # noqa: SLF001  (the adversary's own node)
    return a.send_to_all(adversary.others, frame(FrameType.ACTION, action.envelope))


def _next_seq(adversary: Adversary) -> int:
    """Return the sequence number that follows that of the adversary's last finalized action."""
    return adversary.replica.final.game.accounts[adversary.index].seq + 1


def _action_frame(adversary: Adversary, seq: int, operations: object) -> bytes:
    """Return an ACTION frame with arbitrary operations, signed by the adversary's player key."""
    return frame(FrameType.ACTION, adversary.sign(Domain.ACTION, encode((seq, operations))))


class Coalition(HonestStrategy):
    """Equivocates together with the other `coalition` nodes, and withholds its dice shares."""

    def __init__(self, members: Sequence[int]) -> None:
        """Create the strategy. `members` are the hosts of all colluding validators."""
        self._members = members
        self._equivocator = a.Equivocator()

    @override
    def on_receive(self, adversary: Adversary, sender: int, data: bytes) -> Sends:
        """Forward honest leaders' proposals to the other colluding validators, and echo votes.

        To echo a vote is to send its sender this validator's own vote for the same block or view.
        """
        if data[0] in a.BLOCK_FRAME_TYPES and sender not in self._members:
            for member in self._members:
                if member != adversary.index:
                    yield Send(PeerId(member), data)
        yield from self._equivocator.on_receive(adversary, sender, data)

    @override
    def on_send(self, adversary: Adversary, send: Send[PeerId]) -> Sends:
        """Propose conflicting blocks, and withhold the node's own votes, certificates and shares.

        One half of the honest nodes gets each block. All colluding validators use the same halves,
        so f + 1 of them, one more than the protocol tolerates, can get both blocks certified.
        """
        block = a.read_proposal(send.frame)
        if block is None:
            return () if send.frame[0] in _WITHHELD_BY_COALITION else (send,)
        other = _valid_rival(adversary, *block) or send.frame
        honest = [peer for peer in adversary.others if peer not in self._members]
        return [*a.send_to_all(honest[::2], send.frame), *a.send_to_all(honest[1::2], other)]


def _valid_rival(adversary: Adversary, header: Header, body: Body) -> bytes | None:
    """Return the proposal of a valid block for the same view, whose time is 1 ms later.

    This builds a new block, because the state after a block can depend on its time. The result is
    None if the adversary's node no longer has the parent's state.
    """
    execution = adversary.replica._epoch.execution  # noqa: SLF001  (the adversary's own node)
    parent, time_ms = BlockHash(Digest(header.parent_hash)), header.time_ms + 1
    try:
        execution.state_of(parent)
    except KeyError:
        return None
    built = execution.build(parent, header.height, time_ms, header.view)
    body = replace(body, system=built.system, actions=built.actions)
    header = replace(
        header, time_ms=time_ms, flags=built.flags, body_hash=body_hash(body),
        state_root=built.state_root, receipts_root=built.receipts_root,
    )  # fmt: skip
    return adversary.proposal(header, body)


class Twins(NodePair[Replica]):
    """A Byzantine node made of two independent replicas that share one key.

    In each view, the peers are randomly split between the two twins. A frame that refers to a view
    passes only between a twin and its peers in that view. Other frames follow the split of the
    twin's current view. The second twin has no disk, so it loses all its votes in a restart.
    """

    def __init__(self, context: AdversaryContext, rng: random.Random) -> None:
        """Use the replica in `context` as the first twin, and create the second."""
        assert isinstance(context.node, Replica), "this attack requires a craps replica"
        super().__init__(context, context.node, Replica(context.node.setup))
        self._rng, self._split_seed = rng, rng.random()

    @override
    def _is_connected(self, twin: int, peer: int, data: bytes) -> bool:
        view = view_of(data)
        if view is None:
            view = self.nodes[twin].coordinator.view
        side = random.Random(f"{self._split_seed} {view}").getrandbits(64)  # one bit for each peer
        return side >> peer & 1 == twin

    @override
    def _perform(self, twin: int, effect: object, now: Now) -> Sequence[object]:
        if isinstance(effect, RequestEntropy):
            entropy = self._rng.randbytes(effect.size)
            return self._route_effects(twin, self.nodes[twin].entropy(entropy, now), now)
        return (effect,) if isinstance(effect, Persist) and twin == 0 else ()


STRATEGIES: Mapping[str, type[Any]] = {
    "silent": a.Silent,
    "equivocator": a.Equivocator,
    "double-proposer": DoubleProposer,
    "double-voter": DoubleVoter,
    "draft-equivocator": a.DraftEquivocator,
    "forking-leader": a.ForkingLeader,
    "selective-proposer": a.SelectiveProposer,
    "block-corrupter": a.BlockCorrupter,
    "random-voter": a.RandomVoter,
    "sync-liar": a.SyncLiar,
    "delayer": a.Delayer,
    "vote-withholder": a.VoteWithholder,
    "share-withholder": ShareWithholder,
    "false-sharer": FalseSharer,
    "double-dealer": DoubleDealer,
    "double-acker": DoubleAcker,
    "false-dealer": FalseDealer,
    "false-accuser": FalseAccuser,
    "time-liar": TimeLiar,
    "flooder": Flooder,
    "memory-flooder": MemoryFlooder,
    "request-flooder": RequestFlooder,
    "thief": Thief,
    "double-bettor": DoubleBettor,
    "overspender": Overspender,
    "invalid-bet-spammer": InvalidBetSpammer,
    "fast-clock-leader": FastClockLeader,
    "coalition": Coalition,
    "twins": Twins,
    SCRIPTED: Scripted,
}
"""The built-in strategies by name. The first line of each docstring describes the strategy."""


def adversary_factory(
    strategy: str,
    rng: random.Random,
    coalition: Sequence[int],
    strategies: Mapping[str, type[Any]] = STRATEGIES,
) -> Callable[[AdversaryContext], SimulatedNode]:
    """Return a factory for Byzantine nodes with the strategy named `strategy` in `strategies`.

    `coalition` lists the colluding hosts, and is used only by the strategy "coalition".
    """
    kind = strategies[strategy]
    if kind is Twins:
        return lambda context: Twins(context, rng)
    arguments = (coalition,) if kind is Coalition else ()
    return lambda context: Adversary(context, kind(*arguments), rng)
