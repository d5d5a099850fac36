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
from node.game.params import decode_params
from node.group import presence_sender
from node.group.driver import Driver
from node.group.next_table.commands import Command, Resume
from node.group.next_table.downloads import chunk_for
from node.group.next_table.effects import Effect, LogTransition
from node.group.next_table.facts import PeerLink, TableFacts
from node.group.next_table.machine import Change, NextTable
from node.group.next_table.situation import Situation
from node.group.next_table.states import Moved, Reason, Stopped
from node.group.open_group import OpenGroup
from node.group.presence import Presence
from node.group.roster import Entry
from node.group.stored_tables import store_new_table
from node.proofs.checkpoint import Checkpoint, CheckpointProof, verify_checkpoint
from node.proofs.replay import RefutedError
from node.replica.effects import ReplicaEffect
from node.replica.genesis import NONCE_BYTES, Descriptor, start_hash
from node.replica.replica import Replica
from node.replica.state import ChainState, assemble_state, encode_snapshot
from node.results.result_exchange import ResultExchange
from node.results.summary import Result
from node.storage.keystore import Keys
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
        on_keep: Called with each signed table that a `late-move` keeps.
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

    def rewrite(
        self, keys: Keys, now: Situation, heard: Presence | None, presence: Presence
    ) -> Presence:
        """Return what the node tells the peer whose presence is `heard`, if that has arrived."""
        if self.behavior == "forged-move":
            return self._offer_forged_table(keys, now.facts.table, heard, presence)
        if heard is None or self.behavior == "late-move":
            return presence
        self._check_signature(heard)
        if (true := now.move.checkpoint) is None or not (presence.checkpoint and presence.consent):
            return presence
        self.frames += 1
        claimed, (consent,) = self._falsify(now.facts.table, true), presence.consent
        drafts = tuple(self._redraft(draft, consent.nonce, claimed) for draft in consent.draft)
        return replace(
            presence, checkpoint=claimed.id, consent=(replace(consent, draft=drafts, accept=b""),),
            chunk=chunk_for(heard, claimed.id, encode(claimed.proof)),
        )  # fmt: skip

    def keeps(self, group: OpenGroup, moved: Moved) -> bool:
        """Return True if the node, as the host, keeps a signed table instead of moving there."""
        descriptor = moved.table.descriptor
        founders = [member.identity for member in descriptor.members]
        is_host = len(founders) > 1 and group.identity == min(founders)
        is_move = is_host and bool(descriptor.continues)
        if self.behavior != "late-move" or self._kept or not is_move or moved.click is None:
            return False
        self._kept, self._kept_rolls = moved.table, _rolls_of(group)
        others = (Entry.of(m) for m in descriptor.members if m.identity != group.identity)
        roster = group.roster.approve((*moved.click.screen.phones, *others))
        group.set_roster(roster.forget(decode_params(descriptor.params).barred))
        self.frames += 1
        self.on_keep(descriptor)
        return True

    def complete_late(self, driver: Driver) -> None:
        """Move to the kept table once that would undo a roll."""
        group = driver.group
        if (table := self._kept) and not driver.next_table and _rolls_of(group) > self._kept_rolls:
            self._kept = None
            store_new_table(group.player.data_dir, table, internet=group.next_internet)
            driver._advance(Resume(table))

    def _offer_forged_table(
        self, keys: Keys, facts: TableFacts, heard: Presence | None, presence: Presence
    ) -> Presence:
        table = facts.table
        if not (presence.table and table.start and len(table.descriptor.members) == 1):
            return presence
        self.frames += 1
        forged = self.forged = self.forged or _moved_after_theft(keys, table, facts.me or 0)
        chunk = chunk_for(heard, forged.chain_id, forged.checkpoint) if heard else ()
        return replace(presence, table=(forged.record,), chunk=chunk)

    def check_arrival(self, name: str, table: Table) -> None:
        """Check the table to which the node of the player `name` moves."""
        if self.forged is not None and table.chain_id == self.forged.chain_id:
            text = f"absent: {name} returns to a table that has taken chips that were not bet"
            self.fail(InvariantViolationError(text))

    def _falsify(self, facts: TableFacts, true: Checkpoint) -> Checkpoint:
        table, slot = facts.table, facts.me or 0
        match self.behavior:
            case "stale-checkpoint":
                return _start_of(table)
            case "forged-checkpoint" if true.proof.header:
                old = decode_as(true.proof.header, Header)  # Only its certificate will be wrong.
                position = replace(true.state.position, view=old.view + 1)
                state = with_theft(replace(true.state, position=position), slot)
                header = encode(replace(old, view=position.view, state_root=state.root))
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


def _rolls_of(group: OpenGroup) -> int:
    assert group.runtime is not None, "the node is at a table"
    return sum(each.rolls for each in group.runtime.replica.final.game.sessions if each)


def _start_of(table: Table) -> Checkpoint:
    proof = CheckpointProof(table.descriptor, table.accepts, (), b"", b"", table.start)
    return verify_checkpoint(encode(proof), verify)


def _moved_after_theft(keys: Keys, true: Table, thief: int) -> Table:
    """Return a sole founder's table after a theft and a further move, whose proof is valid."""

    def signed(descriptor: Descriptor, start: bytes = b"") -> Table:
        return Table(descriptor, (sign_accept(keys, descriptor),), true.addresses, start)

    start = encode_snapshot(with_theft(_start_of(true).state, thief))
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
    step, perform, transition = Driver._step, Driver._perform, NextTable.transition
    presence_for: Callable[[Situation, PeerLink], Presence] = vars(presence_sender)["presence_for"]
    supplied = ResultExchange.supplied
    cheater: tuple[OpenGroup, FounderAttack] | None = None  # Set during its steps at a table.

    def step_cheater(driver: Driver, command: Command | None) -> None:
        nonlocal cheater
        if driver._runtime is not None and (attack := attack_of(driver.group.identity)):
            cheater = driver.group, attack
            attack.complete_late(driver)
        try:
            step(driver, command)
        finally:
            cheater = None

    def keep_table(machine: NextTable, now: Situation, command: Command | None) -> Change | None:
        change = transition(machine, now, command)
        if cheater is not None and change is not None and isinstance(change.state, Moved):
            group, attack = cheater
            if attack.keeps(group, change.state):
                return Change(Stopped(), Reason.CANCELED)
        return change

    def rewrite(now: Situation, link: PeerLink) -> Presence:
        presence = presence_for(now, link)
        if cheater is None or isinstance(now.state, Moved):
            return presence
        group, attack = cheater
        return attack.rewrite(group.player.keys, now, link.presence, presence)

    def check_arrival(driver: Driver, effect: Effect) -> None:
        match effect:
            case LogTransition(new=Moved(table)) if driver._runtime is not None:
                attacks = (attack_of(each.identity) for each in table.descriptor.members)
                for attack in filter(None, attacks):
                    attack.check_arrival(driver.situation.facts.own.member.nickname, table)
        perform(driver, effect)

    def hide_results(exchange: ResultExchange, peer: bytes) -> list[Result]:
        return [] if attack_of(exchange._identity) else supplied(exchange, peer)

    with (
        patch.object(presence_sender, "presence_for", rewrite),
        patch.object(Driver, "_perform", check_arrival),
        patch.object(Driver, "_step", step_cheater),
        patch.object(NextTable, "transition", keep_table),
        patch.object(ResultExchange, "supplied", hide_results),
    ):
        yield
