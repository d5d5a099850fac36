"""The `faulty-founder` fault: a full node cheats while a game moves (PROTOCOL 15.6).

Except in a `late-move`, the node's own decisions stay honest, and only its messages are changed.
"""

# A cheater may use the insides of its own node.
# ruff: noqa: SLF001

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from unittest.mock import patch

from msgspec.structs import replace

from consensus.crypto.signing import verify
from consensus.encoding import decode_as, digest, encode
from consensus.protocol.effects import Send
from consensus.protocol.messages import FrameType, Header, block_hash
from netsim.checkers.invariants import InvariantViolationError
from netsim.scenario.cheats import FounderCheat
from node.group.downloads import chunk_for
from node.group.lobby import Lobby, Situation
from node.group.peers import Peer
from node.group.presence import Presence
from node.group.stored_tables import store_new_table
from node.group.table_place import TablePlace
from node.proofs.checkpoint import Checkpoint, CheckpointProof, verify_checkpoint
from node.proofs.replay import RefutedError
from node.replica.effects import ReplicaEffect
from node.replica.genesis import NONCE_BYTES, Descriptor, start_hash
from node.replica.replica import Replica
from node.replica.state import ChainState, assemble_state, encode_snapshot
from node.results.result_exchange import ResultExchange
from node.results.summary import Result
from node.storage.table_file import Table, is_accepted_by, sign_accept

STOLEN_CHIPS = 500
_WITHOUT_SHARES = (
    FrameType.VOTE, FrameType.CERTIFICATE, FrameType.STATUS, FrameType.ACTION,
    FrameType.GUEST_BATCH,
)  # fmt: skip


@dataclass(slots=True)
class FounderAttack:
    """Changes the messages of one node, and checks what the honest founders sign in return.

    Attributes:
        behavior: The kind of cheating.
        fail: Ends the run if one of them signs a false start. The node would handle an exception.
        on_keep: Is told of each signed table that a `late-move` keeps.
        frames: How many messages the attack has withheld or changed.
        forged: The table that a `forged-move` offers in place of the node's own.
    """

    behavior: FounderCheat
    fail: Callable[[InvariantViolationError], None]
    on_keep: Callable[[Descriptor], None]
    frames: int = 0
    forged: Table | None = None
    _drafts: dict[Descriptor, bool] = field(default_factory=dict)  # True if its start is false.
    _has_signature: bool = False
    _kept: Table | None = None
    _kept_rolls: int = 0  # How many rolls the game had then.

    def withhold(self, replica: Replica, effects: Sequence[ReplicaEffect]) -> list[ReplicaEffect]:
        """Return a replica's effects, without the frames that could give away a withheld share."""
        if self.behavior != "withheld-share" or not replica.final.closed:
            return list(effects)
        kept = [e for e in effects if not isinstance(e, Send) or e.frame[0] in _WITHOUT_SHARES]
        self.frames += len(effects) - len(kept)
        return kept

    def rewrite(self, place: TablePlace, heard: Presence | None, presence: Presence) -> Presence:
        """Return what the node tells the peer whose presence is `heard`, if that has arrived."""
        if self.behavior == "forged-move":
            return self._offer_forged_table(place, heard, presence)
        if heard is None or self.behavior == "late-move":
            return presence
        self._check_signature(heard)
        if (true := place._move.checkpoint) is None or not (
            presence.checkpoint and presence.consent
        ):
            return presence
        self.frames += 1
        claimed, (consent,) = self._falsify(place, true), presence.consent
        drafts = tuple(self._redraft(draft, consent.nonce, claimed) for draft in consent.draft)
        return replace(
            presence, checkpoint=claimed.id, consent=(replace(consent, draft=drafts, accept=b""),),
            chunk=chunk_for(heard, claimed.id, encode(claimed.proof)),
        )  # fmt: skip

    def keeps(self, place: TablePlace, table: Table) -> bool:
        """Return True if the node, as the host, keeps a signed table instead of moving there."""
        founders = [member.identity for member in table.descriptor.members]
        is_host = len(founders) > 1 and place.group.identity == min(founders)
        is_move = is_host and bool(table.descriptor.continues)
        if self.behavior != "late-move" or self._kept or not is_move:
            return False
        assert place._move.checkpoint is not None, "the node has drafted the table"
        self._kept, self._kept_rolls = place._move.checkpoint.complete(table), _rolls_of(place)
        place.group.set_roster(place._lobby.roster_after(table, place.group.roster))
        self.frames += 1
        self.on_keep(table.descriptor)
        return True

    def complete_late(self, place: TablePlace) -> None:
        """Move to the kept table once that would undo a roll."""
        if (table := self._kept) and not place.next_table and _rolls_of(place) > self._kept_rolls:
            self._kept = None
            store_new_table(place.group.player.data_dir, table, internet=place._inherited)
            place._move_to(table)

    def _offer_forged_table(
        self, place: TablePlace, heard: Presence | None, presence: Presence
    ) -> Presence:
        table = place._runtime.table
        if not (presence.table and table.start and len(table.descriptor.members) == 1):
            return presence
        self.frames += 1
        forged = self.forged = self.forged or _moved_after_theft(place)
        chunk = chunk_for(heard, forged.chain_id, forged.checkpoint) if heard else ()
        return replace(presence, table=(forged.record,), chunk=chunk)

    def check_arrival(self, name: str, table: Table) -> None:
        """Check the table to which the node of the player `name` moves."""
        if self.forged is not None and table.chain_id == self.forged.chain_id:
            text = f"absent: {name} returns to a table that has taken chips that were not bet"
            self.fail(InvariantViolationError(text))

    def _falsify(self, place: TablePlace, true: Checkpoint) -> Checkpoint:
        table, slot = place._runtime.table, place._runtime.replica.player or 0
        match self.behavior:
            case "stale-checkpoint":
                return _start_of(table)
            case "forged-checkpoint" if true.proof.header:
                state, old = with_theft(true.state, slot), decode_as(true.proof.header, Header)
                header = encode(replace(old, view=old.view + 1, state_root=state.root))
                proof = replace(true.proof, header=header, snapshot=encode_snapshot(state))
                forged = replace(true, proof=proof, block=block_hash(header), state=state)
                return forged.with_settlements(())
            case "forged-start":
                return replace(true, settled=with_theft(true.settled, slot))
            case "hidden-settlement" | "withheld-share":
                return replace(true, proof=replace(true.proof, settlements=())).with_settlements(())
            case _:
                return true

    def _redraft(self, true: Descriptor, nonce: bytes, claimed: Checkpoint) -> Descriptor:
        """Return a draft from `claimed`. It has another nonce, so the node never completes it."""
        is_second = self.behavior == "two-drafts" and self._has_signature
        other = digest("nonce", nonce + bytes([is_second]))[:NONCE_BYTES]
        draft = replace(true, nonces=tuple(other if n == nonce else n for n in true.nonces))
        with suppress(RefutedError):
            draft = claimed.successor(draft)[0]
        self._drafts.setdefault(draft, draft.start != true.start)
        return draft

    def _check_signature(self, heard: Presence) -> None:
        member = heard.sender.member
        for accept in (consent.accept for consent in heard.consent if consent.accept):
            for draft in (each for each in self._drafts if is_accepted_by(member, each, accept)):
                self._has_signature = True
                if self._drafts[draft]:
                    text = f"carried: {member.nickname} signs a false start"
                    self.fail(InvariantViolationError(text))


def _rolls_of(place: TablePlace) -> int:
    return sum(each.rolls for each in place._runtime.replica.final.game.sessions if each)


def _start_of(table: Table) -> Checkpoint:
    proof = CheckpointProof(table.descriptor, table.accepts, (), b"", b"", table.start)
    return verify_checkpoint(encode(proof), verify)


def _moved_after_theft(place: TablePlace) -> Table:
    """Return a sole founder's table after a theft and a further move, whose proof is valid."""
    true, keys = place._runtime.table, place.group.player.keys

    def signed(descriptor: Descriptor, start: bytes = b"") -> Table:
        return Table(descriptor, (sign_accept(keys, descriptor),), true.addresses, start)

    start = encode_snapshot(with_theft(_start_of(true).state, place._runtime.replica.player or 0))
    robbed = _start_of(signed(replace(true.descriptor, start=start_hash(start)), start))
    return robbed.complete(signed(robbed.successor(true.descriptor)[0]))


def with_theft(state: ChainState, thief: int) -> ChainState:
    """Return `state` with up to `STOLEN_CHIPS` moved to the slot `thief` from the one before it."""
    game = state.game.fork()
    victim = game._writable_account((thief - 1) % len(game.accounts))
    chips = min(victim.chips, STOLEN_CHIPS)
    victim.chips -= chips
    game._writable_account(thief).chips += chips
    return assemble_state(
        state.position, state.closed, game, state.membership, state.beacon, result=state.result
    )


@contextmanager
def cheating_founders(attack_of: Callable[[bytes], FounderAttack | None]) -> Iterator[None]:
    """Within this context, apply the attack that `attack_of` has for each node's identity key."""
    presence_for, supplied = TablePlace._presence_for, ResultExchange.supplied
    move_to, place_step, lobby_step = TablePlace._move_to, TablePlace.step, Lobby.step
    cheaters: dict[Lobby, tuple[TablePlace, FounderAttack]] = {}

    def step_place(place: TablePlace) -> None:
        if (attack := attack_of(place.group.identity)) is not None:
            cheaters[place._lobby] = place, attack
            attack.complete_late(place)
        place_step(place)
        cheaters.clear()

    def step_lobby(lobby: Lobby, situation: Situation, now_ms: int) -> Table | None:
        table = lobby_step(lobby, situation, now_ms)
        place, attack = cheaters.get(lobby, (None, None))
        if table and place and attack and attack.keeps(place, table):
            lobby.cancel()
            return None
        return table

    def rewrite(place: TablePlace, peer: Peer, presence: Presence) -> Presence:
        presence, attack = presence_for(place, peer, presence), attack_of(place.group.identity)
        return presence if attack is None else attack.rewrite(place, peer.presence, presence)

    def check_arrival(place: TablePlace, table: Table) -> None:
        for attack in filter(None, (attack_of(each.identity) for each in table.descriptor.members)):
            attack.check_arrival(place.own.member.nickname, table)
        move_to(place, table)

    def hide_results(exchange: ResultExchange, peer: bytes) -> list[Result]:
        return [] if attack_of(exchange._identity) else supplied(exchange, peer)

    with (
        patch.object(TablePlace, "_presence_for", rewrite),
        patch.object(TablePlace, "_move_to", check_arrival),
        patch.object(TablePlace, "step", step_place),
        patch.object(Lobby, "step", step_lobby),
        patch.object(ResultExchange, "supplied", hide_results),
    ):
        yield
