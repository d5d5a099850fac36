"""Target: frames from one Byzantine validator, at any moment of a game (PROTOCOL 6)."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import lru_cache
from typing import Annotated, NamedTuple

import msgspec
from msgspec.structs import replace

from consensus.crypto.signing import Domain, sign_envelope, verify
from consensus.encoding import DecodeError, decode_as, encode
from consensus.evidence import build_evidence
from consensus.protocol.effects import Halt, Now, PeerFault, RequestEntropy, Send
from consensus.protocol.messages import (
    Body,
    Draft,
    FrameType,
    GetBlocks,
    Header,
    Proposal,
    Status,
    SystemItems,
    VoteKind,
    block_hash,
    body_hash,
    frame,
    parse_frame,
    vote_payload,
)
from node.replica import state_sync
from node.replica.effects import PeerId, ReplicaEffect
from node.replica.mempool import sign_action
from node.replica.replica import Replica
from tests.fuzz.game import played_game
from tests.fuzz.structure import Attacker
from tests.fuzz.target import Sandbox, Target, open_sandbox
from tests.wire import goldens

INPUTS_AFTER = 12
"""How much of the game follows the attack. It is enough to execute and finalize a block."""
SYNC_LAG_BLOCKS = 10
"""Lowered so that a node can use state sync to reach the end of the short game."""
_cached_verify = lru_cache(4_096)(verify)


class Attack(NamedTuple):
    """Frames that node 0 receives from `sender`, before its input number `position`."""

    position: Annotated[int, msgspec.Meta(ge=1)]
    sender: Annotated[int, msgspec.Meta(ge=1, le=3)]
    frames: list[bytes]


def _new_replica() -> Replica:
    setup = played_game().replicas[0].setup
    return Replica(replace(setup, verify=_cached_verify, parse=parse_frame))


def _attacker(slot: int) -> Attacker:
    return Attacker(played_game().chain_id, *played_game().keys_of(slot))


def _seeds() -> Iterator[Attack]:
    game, replica = played_game(), _new_replica()
    attacks: dict[object, Attack] = {}  # The first of each kind.
    for position, (name, arguments) in enumerate(game.inputs):
        seq = replica.final.game.accounts[1].seq
        for sender, data in arguments[0] if name == "receive" else ():
            kind = (data[0], replica.final.height if data[0] == FrameType.PROPOSAL else 0)
            attacks.setdefault(kind, Attack(position, sender, [data]))
        for effect in getattr(replica, name)(*arguments):
            if isinstance(effect, Send) and effect.frame[0] == FrameType.PROPOSAL and seq:
                # Node 0 is about to propose, so it executes these operations.
                key = game.keys_of(2)[1]
                action = sign_action(key, game.chain_id, 2, 1, goldens.OPERATIONS).envelope
                attacks.setdefault("game", Attack(position, 2, [frame(FrameType.ACTION, action)]))
    rare = Attack(attacks[FrameType.REVEAL, 0].position, 1, _rare_frames())
    with open_sandbox() as sandbox:
        sandbox.patch.setattr(state_sync, "SYNC_LAG_BLOCKS", SYNC_LAG_BLOCKS)
        syncing = Attack(1, 1, _state_sync_frames())
    for position, sender, frames in (*attacks.values(), rare, syncing):
        yield Attack(position, sender, [*map(_attacker(sender).unsign, frames)])


def _rare_frames() -> list[bytes]:
    """Return requests, responses and evidence, none of which a game without faults has."""
    game = played_game()
    request = frame(FrameType.GET_BLOCKS, GetBlocks(game.invariants.hash_at(2), 2, 0))
    blocks = _frames_in(game.replicas[1].receive([(PeerId(0), request)], game.network.clock(1)))
    votes = (
        sign_envelope(game.keys_of(1)[0], Domain.VOTE, game.chain_id, payload)
        for payload in (vote_payload(VoteKind.NOTARIZE, 0, 2, bytes([i]) * 32) for i in (1, 2))
    )
    evidence = frame(FrameType.SYSTEM_ITEMS, SystemItems((build_evidence(Domain.VOTE, *votes),)))
    names = ("get-", "reveal-paths")
    others = (golden.frame for golden in goldens.frames() if golden.name.startswith(names))
    return [request, *blocks, evidence, *others]


def _state_sync_frames() -> list[bytes]:
    """Return what node 1 sends to a new node 0, if it first claims to be far ahead."""
    game, replica, now = played_game(), _new_replica(), played_game().network.clock(1)
    frames = [frame(FrameType.STATUS, Status(0, 1, 10**6, 10**6, 10**6, bytes(32), 0, 0))]
    replica.start(now)
    replica.peer_up(PeerId(1), now)
    for data in frames:  # The list grows.
        for request in _frames_in(replica.receive([(PeerId(1), data)], now)):
            if request[0] in {FrameType.GET_ANCHOR, FrameType.GET_STATE, FrameType.GET_BLOCKS}:
                frames += _frames_in(game.replicas[1].receive([(PeerId(0), request)], now))
    assert frames[-1][0] == FrameType.BLOCKS, "the last response of a state sync"
    return frames


def _frames_in(effects: Sequence[ReplicaEffect]) -> list[bytes]:
    return [effect.frame for effect in effects if isinstance(effect, Send)]


def _with_block_hashes(data: bytes, sender: int) -> bytes:
    """Make the header of a proposal match its body, and the leader's vote match the header."""
    with suppress(DecodeError):
        frame_type, block = parse_frame(data)
        if isinstance(block, Proposal | Draft):
            root = body_hash(decode_as(block.body, Body))
            header = replace(decode_as(block.header, Header), body_hash=root)
            block = replace(block, header=encode(header))
            if isinstance(block, Proposal):
                key, chain_id = played_game().keys_of(sender)[0], played_game().chain_id
                name = block_hash(block.header)
                payload = vote_payload(VoteKind.NOTARIZE, header.epoch, header.view, name)
                if payload not in block.vote:  # A valid vote may be by a key of a later epoch.
                    vote = sign_envelope(key, Domain.VOTE, chain_id, payload)
                    block = replace(block, vote=vote)
            return frame(frame_type, block)
    return data


def _feed(attack: Attack, sandbox: Sandbox) -> bool:
    sandbox.patch.setattr(state_sync, "SYNC_LAG_BLOCKS", SYNC_LAG_BLOCKS)
    inputs, replica, sign = played_game().inputs, _new_replica(), _attacker(attack.sender).sign
    position = min(attack.position, len(inputs) - 1)
    now: Now = inputs[position][1][-1]
    for name, arguments in inputs[:position]:
        getattr(replica, name)(*arguments)
    effects = replica.peer_up(PeerId(attack.sender), now)
    for data in filter(None, attack.frames):  # A link does not deliver empty frames.
        signed = _with_block_hashes(sign(data), attack.sender)
        effects += replica.receive([(PeerId(attack.sender), signed)], now)
    for name, arguments in inputs[position : position + INPUTS_AFTER]:
        if name != "entropy":
            effects += getattr(replica, name)(*arguments)
        elif requests := [effect for effect in effects if isinstance(effect, RequestEntropy)]:
            effects += replica.entropy(bytes(requests[-1].size), arguments[-1])
        now = arguments[-1]
    effects += replica.handle_deadline(Now(now.mono_ms + 60_000, now.wall_ms + 60_000))
    replica.status()
    assert not [effect for effect in effects if isinstance(effect, Halt)]
    # The recorded inputs can contain votes that node 0 cast only in the game without the attack.
    return not any(isinstance(effect, PeerFault) and effect.peer != 0 for effect in effects)


REPLICA_FRAMES = Target(Attack, _seeds, _feed, weight=5)
