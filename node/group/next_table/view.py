"""What the player at a table sees of the way to the next one."""

from collections.abc import Collection

import msgspec
from msgspec.structs import replace

from node.game.params import decode_params
from node.group.next_table.facts import TableFacts
from node.group.next_table.move import may_lose_bets, remaining_validators
from node.group.next_table.situation import Situation
from node.group.presence import Terms
from node.results.report import ID_CHARS
from node.settings.table_rules import changed_settings
from node.texts import Text, Wording
from node.views.next_game import (
    NextGameView,
    OfferView,
    ending_texts,
    next_game_text,
    with_consequences,
)


def offer_view(now: Situation) -> OfferView | None:
    """Return the table that the node is asking to join, or else the best offer, or None."""
    if now.chosen is not None:
        return replace(now.chosen.view, is_asking=True)
    return next((offer.view for offer in now.offers.open), None)


def offer_text(now: Situation) -> Wording:
    """Return the offer in words, or else why an attempt to join has just failed, or ""."""
    if (offer := offer_view(now)) is not None:
        return offer.text
    return "" if now.has_company else now.memory.recent_failure(now.facts.now_ms)


def next_game_view(now: Situation) -> NextGameView:
    """Return how far the players have agreed to continue the game or to start a new one."""
    if not now.stop_reason:
        return NextGameView(shown=now.agreement.shown if now.offers.open else "")
    facts, table, offer = now.facts, now.facts.table, offer_view(now)
    removed_by = tuple(sorted(filter(None, map(facts.known_name, table.removers))))
    if removed_by and not (offer or now.click or table.present.keys() - table.removers):
        return NextGameView(removed_by=removed_by)
    terms, supporters = now.lobby.leading_terms() or (None, [])
    names = {key: facts.known_name(key) for key in now.lobby.peers}
    names[facts.own.identity] = facts.own.member.nickname
    view = NextGameView(
        **msgspec.structs.asdict(now.agreement),
        is_possible=True,
        reason=table.stall.reason,
        absent=table.quorum.absent,
        elsewhere=table.quorum.elsewhere,
        declined=now.offers.declined,
        offer="" if terms is None else terms.id,
        terms=() if terms is None else _terms_text(terms, table.terms),
        supporters=tuple(names[key] for key in supporters),
    )
    if not now.is_game_over:
        view = _with_move(now, view)
    elif not table.membership.has_ended:
        view = _with_end_elsewhere(now, view)
    if facts.own.identity not in supporters:  # The others have proposed something else.
        view = replace(view, has_agreed=False, must_confirm=False, waiting_for=())
    if facts.rules_progress:
        return replace(view, is_checking=True, text=str(facts.rules_progress))
    return view if offer else _with_advice(now, view)


def _with_end_elsewhere(now: Situation, view: NextGameView) -> NextGameView:
    """Add what has become of a game that is over, although its table has not ended."""
    table, ending = now.facts.table, now.facts.table.read_ending()
    texts = ending_texts(ending.winners) if ending else (Text("move_ends_game"),)
    if table.is_match_over_elsewhere:
        texts = Text("move_match_finished"), *texts[1:]
    return replace(
        view, is_over=True, consequences=texts, reason="",
        result="" if ending is None else ending.id.hex()[:ID_CHARS],
        absent=tuple(name for name in view.absent if name not in view.computers),
    )  # fmt: skip


def _with_advice(now: Situation, view: NextGameView) -> NextGameView:
    """Add `text` and `is_suggested` once the player should hear of a next table."""
    table, has_left = now.facts.table, now.signatures.has_left
    is_removal = table.has_removed_needed_validator or bool(view.without and now.lacks_quorum)
    is_asked = bool(view.offer) or view.is_over or is_removal or (has_left and not view.absent)
    is_due = table.stall.is_worth_asking
    # At a paused table, only a player who tries to play on is waiting for anything.
    is_waiting = table.has_pending_action or not table.is_paused
    if not (is_asked or has_left or (is_due and is_waiting)):
        return view
    is_suggested = is_asked or (is_due and not (table.is_paused or view.is_minority))
    text = next_game_text(view, now.facts.own.member.nickname)
    return replace(view, text=text, is_suggested=is_suggested)


def _with_move(now: Situation, view: NextGameView) -> NextGameView:
    """Add who would make the dice after Continue, and what it would risk."""
    table, membership = now.facts.table, now.facts.table.membership
    staying = [c for c in now.screen.all_computers if c.member.nickname not in view.without]
    computers, _ = now.lobby.split(staying)
    founders = {computer.identity for computer in computers}
    dealers = [computer for computer in computers if computer.votes] or computers
    remaining = remaining_validators(membership, {computer.identity for computer in staying})
    is_unsure = _may_lose_bets(table, founders) or table.has_lost_records
    view = replace(
        view,
        dealers=tuple(sorted(computer.member.nickname for computer in dealers)),
        may_lose_bets=is_unsure and not membership.has_ended,
        is_minority=2 * remaining < len(membership.validator_slots) and bool(view.absent),
        is_roll_held=now.move.is_roll_held,
        lacks_game=now.is_leaving and now.move.checkpoint is None,
    )
    optional = tuple(sorted({*view.waiting_for, *view.disputed}))
    others = {c.identity for c in computers if c.member.nickname not in optional}
    needed = optional if _may_lose_bets(table, others) and not membership.has_ended else ()
    has_left = now.signatures.has_left
    return with_consequences(view, table.stall.holders, has_left=has_left, needed=needed)


def _may_lose_bets(table: TableFacts, founders: Collection[bytes]) -> bool:
    """Return True if a table of `founders` could lack bets that are final.

    The notarized validators count too, because their block may already be final elsewhere.
    """
    memberships = table.membership, table.notarized_membership
    return any(may_lose_bets(membership, founders) for membership in memberships)


def _terms_text(terms: Terms, same_terms: Terms) -> tuple[Wording, ...]:
    """Describe the stacks and the changed settings of a proposed next game.

    Return () if the proposal is to continue the current game unchanged.
    """
    if terms == same_terms:
        return ()
    if changes := changed_settings(*map(decode_params, (same_terms.params, terms.params))):
        stacks = Text("next_same_stacks") if terms.keeps_stacks else Text("next_fresh_stacks")
        return stacks, *changes
    if terms.keeps_stacks:
        return (Text("next_same_stacks_and_rules"),)
    return (Text("next_fresh_stacks_same_rules"),)
