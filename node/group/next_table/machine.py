"""The state machine that leads from a lobby or a table to the next table."""

import enum
from collections.abc import Callable, Sequence
from typing import Self

import msgspec
from msgspec.structs import replace

from node.group.next_table.commands import (
    AbandonJoin,
    AcceptOffer,
    Agree,
    Cancel,
    Command,
    Reconsider,
    Resume,
    TakeSeat,
)
from node.group.next_table.effects import (
    CountResult,
    Effect,
    LogTransition,
    ReopenTable,
    ReportEndlessStep,
    ReportFailedJoin,
    StoreFoundedTable,
    StoreJoinedTable,
    StoreSignatures,
)
from node.group.next_table.facts import Facts, OtherLobby, TableFacts
from node.group.next_table.lobby import Click, Screen
from node.group.next_table.move import Move
from node.group.next_table.offers import Offer, OfferMemory
from node.group.next_table.signatures import Signatures
from node.group.next_table.situation import Situation
from node.group.next_table.states import (
    Agreed,
    Following,
    Joining,
    Moved,
    Playing,
    Reason,
    Signed,
    State,
    Stopped,
    Syncing,
)
from node.replica.genesis import Descriptor
from node.storage.keystore import Keys
from node.storage.table_file import Table, sign_accept
from node.texts import Text, Wording

JOIN_MS = 45_000
"""How long a node that has asked to join another table of its group waits to be admitted."""
SCREENS_KEPT = 32
"""How many of the latest screens are kept, because one may change before the player's click."""
CHANGES_MAX = 32
"""The most changes in one step. A step needs about ten at most, so more are a bug.

The node reports it and goes on, because the facts that cause it may come from a peer.
"""


class Change(msgspec.Struct, frozen=True):
    """The outcome of one case of `transition`.

    Attributes:
        state: The next state, which may be the same.
        reason: Why, for the log. It is None for a change that is not worth a line.
        effects: What the driver must do.
        memory: What the node remembers of offers from now on, or None if that stays the same.
    """

    state: State
    reason: enum.StrEnum | None = None
    effects: Sequence[Effect] = ()
    memory: OfferMemory | None = None

    def storing(self, signatures: Signatures) -> Self:
        """Return the change with a last effect that stores `signatures`."""
        return replace(self, effects=(*self.effects, StoreSignatures(signatures)))


class NextTable:
    """Owns one node's state on the way to its next table. It is replaced at that table.

    Attributes:
        state: The current state.
    """

    def __init__(self, keys: Keys, new_nonce: Callable[[], bytes]) -> None:
        """Start in `Stopped`. `new_nonce` returns 16 random bytes for each click."""
        self.state: State = Stopped(Reason.NO_TABLE)
        self._keys, self._new_nonce = keys, new_nonce
        self._situation: Situation | None = None
        self._screens: dict[str, Screen] = {}

    @property
    def situation(self) -> Situation:
        """The state and the facts after the last step."""
        assert self._situation is not None, "the driver makes a step before it reads the outcome"
        return self._situation

    def screen(self, shown: str = "") -> Screen | None:
        """Return the recent screen with the id `shown`, the latest for "", or else None."""
        return self._screens.get(shown or next(reversed(self._screens), ""))

    def step(self, facts: Facts, command: Command | None = None) -> list[Effect]:
        """Apply `command`, and then every transition that `facts` call for. Return the effects."""
        now, effects = self._start_step(facts)
        if command is not None and (change := self.transition(now, command)) is not None:
            now = self._apply(now, change, effects)
        for _ in range(CHANGES_MAX):
            now = _observe(now)
            if (change := self.transition(now, None)) is None:
                break
            now = self._apply(now, change, effects)
        else:
            effects.append(ReportEndlessStep(now.state, change.reason if change else None))
        self.state, self._situation = now.state, now
        if not isinstance(now.state, Moved):
            self._keep_screen(now)
        return effects

    def transition(self, now: Situation, command: Command | None) -> Change | None:
        """Return the first change that applies, or None. Without a command, the facts decide."""
        memory, now_ms = now.memory, now.facts.now_ms
        match now.state, command:
            case Moved() | Following(), _:
                return None

            # Whether the player may agree to a next table at all (PROTOCOL 15.4).
            case Stopped(), None if not now.stop_reason:
                return Change(Playing(), Reason.RUNNING)
            case (Playing() | Stopped()) as state, None if now.stop_reason and state != Stopped(
                now.stop_reason
            ):
                return Change(Stopped(now.stop_reason), now.stop_reason)

            # The click, and its withdrawal (PROTOCOL 15.4). Withdrawing it takes back no signature,
            # so a node that has signed a move stays suspended until the move has failed.
            case Stopped() | Agreed() | Syncing() | Signed() | Joining(), Agree() as agree:
                return Change(Agreed(self._click(now, agree)), agree.reason)
            case Agreed() | Syncing() | Signed(), Cancel(reason):
                return Change(Stopped(), reason)
            case Agreed(click) | Syncing(click) | Signed(click), None if (
                withdrawn := now.withdrawal_reason(click)
            ):
                return Change(Stopped(), withdrawn)
            case Agreed(click) | Syncing(click), None if agreed := now.agreed_offer:
                return _ask(now, agreed, Reason.FOUNDED_BY_OTHERS, click)

            # The signature of a move that has failed (PROTOCOL 15.6). The same click would lead to
            # the same draft, which is void by then.
            case Agreed() | Signed(), None if (
                released := now.signatures_after_release()
            ).voidable != now.signatures.voidable:
                return Change(Stopped(), Reason.SIGNATURE_VOID).storing(released)
            case state, None if (released := now.signatures_after_release()) != now.signatures:
                return Change(state, Reason.RELEASED).storing(released)

            # Drafting, signing and moving (PROTOCOL 15.4 and 15.6).
            case Agreed() | Syncing() | Signed(), None if table := now.lobby.signed_table():
                return _move_to_founded(now, table)
            case (Agreed(click) | Syncing(click) | Signed(click)) as state, None if (
                updated := now.lobby.updated_click()
            ) != click:
                is_drafted = updated.draft not in {None, click.draft}
                return Change(replace(state, click=updated), Reason.DRAFTED if is_drafted else None)
            case Agreed(click), None if now.have_all_agreed_to_continue:
                return Change(Syncing(click), Reason.ALL_AGREED)
            case Syncing(click), None if not now.have_all_agreed_to_continue:
                return Change(Agreed(click), Reason.FOUNDER_MISSING)
            case Agreed(click) | Syncing(click), None if draft := now.lobby.draft_to_sign:
                return self._sign(now, click, draft)
            case Signed(click, draft), None if now.lobby.draft_to_sign != draft:
                state = Syncing(click) if now.have_all_agreed_to_continue else Agreed(click)
                return Change(state, Reason.DRAFT_LAPSED)

            # Another table of the group (PROTOCOL 15.5).
            case Playing() | Stopped() | Agreed() | Syncing() | Signed(), AcceptOffer(offer, why):
                return _accept(now, offer, why)
            case Joining(), Cancel(reason):
                return Change(Stopped(), reason, memory=memory.declining(now.offers, now_ms))
            case state, Cancel():
                return Change(state, memory=memory.declining(now.offers, now_ms))
            case state, Reconsider():
                return Change(state, memory=memory.reconsidering())
            case Joining(offer, _, waiting), None if lapsed := now.lapse_reason(offer):
                return Change(Stopped() if waiting is None else Agreed(waiting), lapsed)
            case Joining(offer, deadline_ms), None if now_ms >= deadline_ms:
                return _fail_to_join(now, offer, Text("rejoin_not_admitted"))
            case Joining(offer), AbandonJoin(inviter, problem) if inviter == offer.inviter:
                return _fail_to_join(now, offer, problem)
            case _, TakeSeat() as seat if _may_take(now, seat):
                return _join(now, seat)
            case _, Resume(table):
                return Change(Moved(table), Reason.RESUMED, [ReopenTable(table)])
            case _:
                return None

    def _click(self, now: Situation, agree: Agree) -> Click:
        return now.lobby.click_on(
            agree.screen, agree.terms, self._new_nonce(), without=agree.without,
            is_proposal=agree.is_proposal,
        )  # fmt: skip

    def _sign(self, now: Situation, click: Click, draft: Descriptor) -> Change:
        """Sign a draft. That completes the table at its host, who signs last."""
        accept = sign_accept(self._keys, draft)
        if now.lobby.is_drafter:
            return _move_to_founded(now, now.lobby.completed(draft, accept))
        if not draft.continues:
            return Change(Signed(click, draft, accept), Reason.DRAFT_COVERED)
        signed = Signed(replace(click, signed_move=draft), draft, accept)
        return Change(signed, Reason.DRAFT_COVERED).storing(now.signatures.sign(draft))

    def _start_step(self, facts: Facts) -> tuple[Situation, list[Effect]]:
        """Return the situation with the new `facts`, and store the peers' void signatures."""
        now = self._situation or Situation(
            state=self.state, facts=facts, signatures=Signatures(identity=facts.own.identity),
            memory=OfferMemory(), move=Move(), heard_member_ms=facts.now_ms,
        )  # fmt: skip
        heard_ms = facts.now_ms if facts.hears_member else now.heard_member_ms
        now = replace(now, facts=facts, heard_member_ms=heard_ms)
        if isinstance(self.state, Moved) or not isinstance(table := facts.role, TableFacts):
            return now, []
        known = (presence for key, presence in facts.heard.items() if facts.known_name(key))
        now = replace(now, signatures=table.signatures.hear(known))
        return now, [] if now.signatures == table.signatures else [StoreSignatures(now.signatures)]

    @staticmethod
    def _apply(now: Situation, change: Change, effects: list[Effect]) -> Situation:
        """Return the situation after `change`, and add what that needs to `effects`."""
        effects += change.effects
        if change.reason is not None:
            effects.append(LogTransition(now.state, change.state, change.reason))
        stored = [each.signatures for each in change.effects if isinstance(each, StoreSignatures)]
        after = replace(
            now, state=change.state, signatures=stored[-1] if stored else now.signatures,
            memory=change.memory or now.memory,
        )  # fmt: skip
        if not after.is_leaving:
            after.move.downloads.clear()
        return after

    def _keep_screen(self, now: Situation) -> None:
        shown = now.agreement.shown
        self._screens.pop(shown, None)
        self._screens[shown] = now.screen
        if len(self._screens) > SCREENS_KEPT:
            del self._screens[next(iter(self._screens))]


def _observe(now: Situation) -> Situation:
    """Return `now` after noting where the peers are going, and updating the game's checkpoint.

    The checkpoint is needed for Continue, and to tell whether a closed roll rules Continue out. It
    stays as it is while the node has signed a table that starts from it.
    """
    if isinstance(now.state, Moved) or not isinstance(table := now.facts.role, TableFacts):
        return now
    now = replace(now, memory=now.memory.hearing(now.facts, is_joining=now.chosen is not None))
    has_roll = table.has_closed_roll or now.move.is_roll_held
    if isinstance(now.state, Syncing):
        now.move.observe(table.read_game())
        now.move.hear(peer for key, peer in table.present.items() if key in now.state.click.listed)
    elif has_roll and now.stop_reason and not now.is_leaving:
        now.move.observe(table.read_game())
    return now


def _move_to_founded(now: Situation, table: Table) -> Change:
    """Move to a table that all founders have signed."""
    click = now.lobby.required_click
    if not table.descriptor.continues:
        store = StoreFoundedTable(table, click.screen)
        return Change(Moved(table, click), Reason.ALL_SIGNED, [store])
    assert now.move.checkpoint is not None, "the click covers the table's start"
    table, signed = now.move.checkpoint.complete(table), now.signatures.sign(table.descriptor)
    store = StoreFoundedTable(table, click.screen)
    effects = StoreSignatures(signed), store, StoreSignatures(signed.leave())
    return Change(Moved(table, click), Reason.ALL_SIGNED, effects)


def _accept(now: Situation, offer: Offer, reason: enum.StrEnum) -> Change:
    """Follow an offer. Only that of a running table needs an answer before its result counts."""
    count = [CountResult(offer.result)] if offer.result else []
    match offer.destination:
        case OtherLobby() as lobby:
            return Change(Following(lobby), reason, count)
        case Table() as table:
            return Change(Moved(table), reason, [*count, ReopenTable(table)])
        case None if offer.kind == "next_game":
            return Change(Stopped(), reason, count, replace(now.memory, awaited=offer.chain_id))
        case _:
            return _ask(now, offer, reason)


def _ask(now: Situation, offer: Offer, reason: enum.StrEnum, click: Click | None = None) -> Change:
    """Ask for a seat at the table of `offer`. `click` is that of a latecomer."""
    now_ms = now.facts.now_ms
    memory = now.memory.asking(offer, now_ms)
    return Change(Joining(offer, now_ms + JOIN_MS, click), reason, memory=memory)


def _may_take(now: Situation, seat: TakeSeat) -> bool:
    """Return True if this node still wants the seat, and may leave its own table for it."""
    if seat.inviter != now.inviter:
        return False
    if (offer := now.chosen) is None:  # The node follows an invite.
        return True
    is_offered = seat.table.chain_id == offer.chain_id and now.offers.include(offer)
    return is_offered and now.is_welcome and not now.lapse_reason(offer)


def _join(now: Situation, seat: TakeSeat) -> Change:
    """Move to a running table. A signature that the node can still void must not outlast that."""
    click = now.state.click if isinstance(now.state, Joining) else None
    screen = None if click is None else click.screen
    store = StoreJoinedTable(seat.table, seat.members, now.chosen, screen)
    if now.chosen is None:
        return Change(Moved(seat.table), Reason.ADMITTED, [store])
    voided = now.signatures.void_own(unless=seat.table.chain_id)
    count = [CountResult(now.chosen.result)] if now.chosen.result else []
    change = Change(Moved(seat.table), Reason.ADMITTED, [StoreSignatures(voided), store, *count])
    return change.storing(voided.leave()) if now.chosen.replaces_own_table else change


def _fail_to_join(now: Situation, offer: Offer, problem: Wording) -> Change:
    memory = now.memory.failing(offer, problem, now.facts.now_ms)
    return Change(Stopped(), Reason.JOIN_FAILED, [ReportFailedJoin(problem)], memory)
