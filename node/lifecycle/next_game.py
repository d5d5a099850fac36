"""`continue` and `new game`: drive the agreement on the next table, and move there (PROTOCOL 17).

The protocol is in `node/group/next_game.py`. This module gives it the state of the old table,
sends its frames over the mesh, stores the new table, and tells the player what is happening.
"""

import logging
import math
from collections.abc import Callable, Sequence
from dataclasses import replace

import trio

from node.errors import OperatorError
from node.game.params import decode_params, encode_params
from node.group.next_game import (
    REPEAT_MS,
    Founder,
    NextGameAgreement,
    Offer,
    Situation,
    Terms,
    founded_frame,
    same_terms,
    validate_terms,
)
from node.group.standings import progress
from node.group.summary import PlayerResult, Summary, summarize
from node.lifecycle.rejoining import Rejoining
from node.lifecycle.succession import Succession
from node.network.frames import ServiceFrame
from node.replica.genesis import ADDRESSES_MAX
from node.runtime.events import NextGameChanged
from node.runtime.reporting import absent_validators, diagnose_table
from node.runtime.runtime import ProtocolRuntime
from node.settings.table_rules import change_params, changed_settings
from node.storage.keystore import Keys
from node.storage.table_file import Table, member_of, params_of
from node.views.diagnosis import TOO_FEW_VALIDATORS, Cause
from node.views.next_game import NextGameView, next_game_text

log = logging.getLogger(__name__)

STEP_SECONDS = 0.1
"""Shortest time between two steps. It bounds the work that peers can cause."""
STALL_SECONDS = 30
"""How long a table is stalled before `continue` is suggested.

It is also how long a table with a connected quorum must be stuck before `continue` is allowed.
"""
HANDOVER_SECONDS = 0.3
"""How long the old links stay open after the new table has been sent over them."""
GAME_IS_LIVE = "this game is still running: end the game for everyone first"


class NextGameService:
    """Takes one node from a table that has stopped to the next one."""

    def __init__(
        self,
        runtime: ProtocolRuntime,
        keys: Keys,
        store: Callable[[Table, bool], None],
        succession: Succession,
        rejoining: Rejoining,
    ) -> None:
        """Serve `runtime`. `store` is `store_new_table`, bound to the data directory."""
        self._succession, self._rejoining = succession, rejoining
        self._runtime = runtime
        self._keys = keys
        self._identity: bytes = keys.identity.public_key
        self._store = store
        self._agreement = NextGameAgreement(runtime.table, keys, runtime.now().mono_ms)
        self._view = NextGameView()
        self._woken = trio.Event()
        self._checking = trio.Lock()
        self._summary: Summary | None = None
        self._height = self._rolls = 0
        self._stall_text = ""
        self._stalled_since = self._sampled_at = -math.inf
        self._joins_running_game = False
        runtime.mesh.register(
            ServiceFrame.NEXT_GAME, lambda peer, _link, frame: self.receive(peer.identity, frame)
        )

    def view(self) -> NextGameView:
        """Return the state of the agreement."""
        if progress := self._succession.progress:
            return replace(self._view, is_checking=True, text=progress)
        return self._view

    async def continue_game(self, offer_id: str) -> None:
        """Agree to the offer with this id or, if it is "", propose to go on with the same rules.

        If the group already plays at a newer table, the node joins that one instead.

        Raises:
            OperatorError: The game is running, or the offer is withdrawn or has unsound rules.
        """
        self._check_stopped()
        terms = same_terms(self._runtime.table)
        if offer_id:
            offer = self._agreement.offer
            if offer is None or offer.terms.id != offer_id:
                raise OperatorError("that offer has changed: look at the table and decide again")
            terms = offer.terms
        await self._consent(terms, is_proposal=not offer_id, joins=True)

    async def new_game(self, rules: Sequence[str], *, keeps_stacks: bool) -> None:
        """Propose a game whose rules differ from this table's by the `NAME=VALUE` strings.

        Raises:
            OperatorError: The game is running, or a rule is invalid.
        """
        self._check_stopped()
        params = change_params(params_of(self._runtime.table), rules)
        terms = Terms(int(keeps_stacks), encode_params(params))
        await self._consent(terms, is_proposal=True, joins=False)

    def start(self) -> None:
        """Go on without the computers that hold up the next game. Raises `OperatorError`."""
        self._check_stopped()
        if self._agreement.terms is None:
            raise OperatorError("agree to continue or to a new game first")
        self._agreement.start(self._runtime.now().mono_ms)
        self._step()

    def hello(self, peer: bytes) -> list[bytes]:
        """Return the frames for a member of the group that is at another table.

        A founder of this table may have signed it, and then missed the other acceptances.
        """
        table = self._runtime.table
        return [] if table.slot_of(peer) is None else [founded_frame(table)]

    def receive(self, peer: bytes, frame: bytes) -> bool:
        """Handle a frame from the member with the identity `peer`. False if it is malformed."""
        self._woken.set()
        return self._agreement.receive(peer, frame, self._runtime.now().mono_ms)

    async def run(self) -> None:
        """Take part in the agreement until cancelled, or until the node moves.

        Raises:
            OperatorError: The new table cannot be stored. The old one then stays current.
        """
        self._stalled_since = trio.current_time()
        while self._agreement.founded is None and self._succession.table is None:
            self._woken = trio.Event()
            self._step()
            await self._join_running_game()
            await trio.sleep(STEP_SECONDS)
            if self._agreement.terms is None and self._agreement.founded is None:
                with trio.move_on_after(REPEAT_MS / 1000):
                    await self._woken.wait()
        table = self._agreement.founded
        if table is None or self._succession.table is not None:
            return  # The node has joined a table that was already running.
        self._store(table, self._agreement.may_have_voted)
        self._succession.choose(table)
        self._broadcast(founded_frame(table))
        await trio.sleep(HANDOVER_SECONDS)
        self._runtime.stop()

    async def _join_running_game(self) -> None:
        """Join a newer table of the group, if there is one and the player has asked to continue.

        A failure withdraws the consent. The player wanted to join the others, and must not become
        the house of a table without them instead.
        """
        if self._is_joining:
            try:
                await self._rejoining.accept()
            except OperatorError as error:
                log.warning("cannot join the group's newer table reason=%s", error)
                self._agreement.withdraw()
                self._step()

    @property
    def _is_joining(self) -> bool:
        agreement = self._agreement
        has_consented = agreement.terms is not None and agreement.founded is None
        return has_consented and self._joins_running_game and bool(self._rejoining.offers)

    def _check_stopped(self) -> None:
        if self._runtime.replica.player is None:
            raise OperatorError("your node is still catching up with this table: try again soon")
        if not self._is_stopped:
            raise OperatorError(GAME_IS_LIVE)

    async def _consent(self, terms: Terms, *, is_proposal: bool, joins: bool) -> None:
        table = self._runtime.table
        problem = validate_terms(table, terms)
        if problem is None and terms.params != table.descriptor.params:
            async with self._checking:
                problem = await trio.to_thread.run_sync(
                    self._succession.validate_params, terms.params
                )
        if problem:
            raise OperatorError(f"cannot play with these rules: {problem}")
        self._step()  # The consent depends on the links of this moment.
        self._agreement.consent(terms, is_proposal=is_proposal)
        self._joins_running_game = joins
        self._step()
        self._woken.set()

    @property
    def _is_stalled_for_long(self) -> bool:
        return trio.current_time() - self._stalled_since >= STALL_SECONDS

    @property
    def _is_stopped(self) -> bool:
        runtime = self._runtime
        shortfall, _ = absent_validators(runtime)
        has_ended = runtime.replica.final.membership.has_ended
        return (
            has_ended or shortfall > 0 or self._is_stalled_for_long or bool(self._rejoining.offers)
        )

    def _note_progress(self) -> None:
        """Restart the stall timer unless the table waits for a computer. Samples once a second."""
        runtime, now = self._runtime, trio.current_time()
        if now - self._sampled_at < REPEAT_MS / 1000:
            return
        diagnosis, height = diagnose_table(runtime), runtime.replica.final.height
        has_rolled = runtime.progress[1] != self._rolls
        # A busy table lacks some votes at almost any moment, but it gets them.
        has_voted = diagnosis.stall is Cause.VOTES and height != self._height
        self._sampled_at, self._height, self._rolls = now, height, runtime.progress[1]
        self._stall_text = diagnosis.player
        if has_rolled or has_voted or not (absent_validators(runtime)[0] or diagnosis.stall):
            self._stalled_since = now

    def _step(self) -> None:
        runtime, agreement = self._runtime, self._agreement
        slot = runtime.replica.player
        members = runtime.replica.final.membership.members
        if slot is None or slot >= len(members) or agreement.founded is not None:
            return
        self._note_progress()
        is_stopped = self._is_stopped
        situation = Situation(
            is_stopped=is_stopped,
            computers={m.identity: m.nickname for m in members if not (m.guest or m.removed)},
            linked=frozenset(self._linked()),
            players=self._players() if is_stopped and agreement.needs_stacks else (),
            may_found=not (self._is_joining or members[slot].removed),
        )
        own = Founder(
            member_of(self._keys, members[slot].nickname),
            runtime.book.addresses_of(self._identity)[:ADDRESSES_MAX],
            int(runtime.departure.wants_vote and not members[slot].offence),
            b"",
        )
        if frame := agreement.step(situation, own, runtime.now().mono_ms):
            self._broadcast(frame)
        view = self._describe(situation) if is_stopped else NextGameView()
        if view != self._view:
            self._view = view
            runtime.events.publish(NextGameChanged())

    def _linked(self) -> list[bytes]:
        members, mesh = self._runtime.replica.final.membership.members, self._runtime.mesh
        return [
            peer.identity
            for peer in mesh.other_peers
            if mesh.is_up(peer.index) and peer.index < len(members)
            if not members[peer.index].removed
        ]

    def _broadcast(self, frame: bytes) -> None:
        for identity in self._linked():
            self._runtime.mesh.send_now(identity, frame)

    def _players(self) -> tuple[PlayerResult, ...]:
        """Return the entries of the table's newest result that counts for this node."""
        runtime = self._runtime
        if self._summary is None or self._summary.height != runtime.replica.final.height:
            self._summary = summarize(runtime.table.descriptor, runtime.replica.final)
        summary = self._summary
        held = None if runtime.results is None else runtime.results.counting(runtime.table.chain_id)
        if held is not None and held.is_verified:
            summary = max(held.summary, summary, key=progress)
        return summary.players

    def _describe(self, situation: Situation) -> NextGameView:
        runtime, agreement, names = self._runtime, self._agreement, situation.computers
        offer = agreement.offer
        _, absent = absent_validators(runtime)
        view = NextGameView(
            is_possible=True,
            reason=self._reason(),
            absent=absent,
            offer="" if offer is None else offer.terms.id,
            terms="" if offer is None else self._terms_text(offer),
            supporters=()
            if offer is None
            else tuple(filter(None, map(names.get, offer.supporters))),
            has_agreed=offer is not None and offer.terms == agreement.terms,
            waiting_for=tuple(filter(None, map(names.get, agreement.waiting_for))),
            is_left_alone=agreement.is_left_alone,
        )
        if self._rejoining.offers or not (offer or self._is_stalled_for_long):
            return view
        return replace(view, text=next_game_text(view))

    def _reason(self) -> str:
        membership = self._runtime.replica.final.membership
        if membership.has_ended:
            return TOO_FEW_VALIDATORS if membership.lacks_validators else ""
        return self._stall_text if self._is_stalled_for_long else ""

    def _terms_text(self, offer: Offer) -> str:
        """Describe how the terms differ from those of `continue`, or return ""."""
        table, terms = self._runtime.table, offer.terms
        if terms == same_terms(table):
            return ""
        stacks = "the same stacks" if terms.keeps_stacks else "fresh stacks"
        changes = changed_settings(params_of(table), decode_params(terms.params))
        return "; ".join((stacks, *changes)) if changes else f"{stacks}, the same rules"
