"""The buttons on each screen of the page, and the request that each of them makes.

A *whim* comes with its probability for each look at the screen. The shorter the time for which a
button is shown, the likelier it is.
"""

import random
from collections.abc import Iterator, Sequence
from functools import lru_cache
from typing import Any, TypeAlias

from msgspec.structs import replace

from netsim.checkers.consent import Founding
from netsim.checkers.decisions import Decision, Fact
from netsim.scenario import schema as s
from netsim.tiers.node.party import Party, Press
from node.app import requests as app
from node.control import requests as control
from node.control.api import Handled
from node.game.registry import valid_rules
from node.network.invite import parse_invite
from node.results.report import ResultView
from node.settings.new_table import request_for
from node.settings.table_rules import inherited_rules
from node.texts import Text, Wording
from node.views.lobby import JoinRequestView, PhoneStart
from node.views.next_game import OfferView
from node.views.table import PlayerView, TableView
from node.views.unapproved import UnapprovedComputer
from node.web.api import operations as named, requests as web
from node.web.state.lobby import LobbyState

RARELY, SOMETIMES, OFTEN = 0.015, 0.04, 0.2
KEEP_STACKS_PROBABILITY = 1 / 3
"""The probability that a player who proposes the next game chooses to keep the stacks."""

Whims: TypeAlias = Iterator[tuple[float, Press]]


def operate(button: str, operation: named.NamedOperation) -> Press:
    """Return a button that submits one operation."""
    return Press(button, button.replace("-", " ").capitalize(), web.SubmitOperations(operation))


END_GAME = operate("end-game", named.EndGameOperation())
UNLOCK = operate("unlock", named.UnlockOperation())
UNPAUSE = operate("unpause", named.ResumeOperation())
LEAVE = Press("leave", "Leave", control.LeaveTable(), [Decision(Fact.PLAYING, holds=None)])
LEAVE_LOBBY = Press("leave-lobby", "Leave the lobby", app.GoHome(), LEAVE.decides)
CANCEL_NEXT_GAME = Press("cancel", "Cancel", control.NextGame("cancel"))
QUIT = Press("quit", "Quit", app.Quit())
RECONSIDER = Press("reconsider", "Reconsider", control.NextGame("reconsider"))
HOME = Press("home", "Home", app.GoHome(), LEAVE.decides)
ALLOW_PHONES = Press(
    "allow-phones",
    "Let phones join",
    app.HostGuests(),
    [Decision(Fact.PHONES), Decision(Fact.NO_PHONES, holds=False)],
)
STOP_SERVING = Press(
    "stop-serving",
    "Stop serving phones",
    app.HostGuests(serves=False),
    [Decision(Fact.NO_PHONES), Decision(Fact.PHONES, holds=False)],
)


@lru_cache(maxsize=16)  # Players read it at each look.
def secret_of(link: str) -> str:
    """Return the secret of an invite in hexadecimal, as a QR code has it."""
    return parse_invite(link).secret.hex()


def new_table(scenario: s.Scenario, nickname: str, group: str) -> Press:
    """Return the New table form with the scenario's rules, for the group with this id or ""."""
    params = scenario.params
    rules, form = valid_rules(params), request_for(params)
    changed = (text.partition("=") for text in inherited_rules(params, rules, rules.name, ()))
    form = replace(
        form, nickname=nickname, group=group, internet=bool(scenario.relays.count),
        rules=form.rules | {name: value for name, _, value in changed},
    )  # fmt: skip
    decides = [Decision(Fact.NO_PHONES, holds=None)]
    return Press("new-table", "New table", app.CreateTable(form), decides)


def approve(request: JoinRequestView) -> Press:
    """Return the button that lets an applicant in."""
    decides = [Decision(Fact.APPROVED, request.name)]
    click = control.DecideRequest(request.id, "approve")
    return Press("approve", f"Let {request.name} in", click, decides)


def approve_computers(computers: Sequence[UnapprovedComputer]) -> Press:
    """Return the button that approves the computers which the table already has."""
    label = f"Approve {', '.join(each.name for each in computers)}"
    click = control.ApproveComputers(tuple(each.key for each in computers))
    return Press("approve-computers", label, click)


def _decline(name: str, request_id: str) -> Press:
    return Press("decline", f"Decline {name}", control.DecideRequest(request_id, "decline"))


def remove(player: PlayerView, link: str = "") -> Press:
    """Return the button that removes a person. The first removal of a phone ends `link`."""
    name = player.name
    decides = [Decision(Fact.REMOVED, name), Decision(Fact.APPROVED, name, holds=False)]
    if player.guest and link:
        decides.append(Decision(Fact.ENDED_LINK, secret_of(link)))
    click = Founding((), (name,), continues=True)  # A small table moves on by itself.
    return Press("remove", f"Remove {name}", control.RemovePlayer(name), decides, click)


def not_voted_out(view: TableView) -> list[str]:
    """Return the names at the table whose removal the viewer has not voted for."""
    voted = [motion.removes for motion in view.motions if view.me in motion.approvers]
    return [
        each.name for slot, each in enumerate(view.players) if not (each.removed or slot in voted)
    ]


def let_back(name: str) -> Press:
    """Return the button that undoes a removal."""
    decides = [Decision(Fact.REMOVED, name, holds=False)]
    return Press("let-back", f"Let {name} back", control.LetBack(name), decides)


def decide_result(result: ResultView, *, counts: bool) -> Press:
    """Return the button that confirms or rejects a peer's result."""
    request = control.DecideResult(result.id, "confirm" if counts else "reject")
    decides = [
        Decision(Fact.CONFIRMED, result.id, counts),
        Decision(Fact.REJECTED, result.chain, not counts),
    ]
    verb = request.decision
    return Press(f"{verb}-result", f"{verb.capitalize()} a result", request, decides)


def says_stacks_are_kept(terms: Sequence[Wording]) -> bool:
    """Return True if the terms on a screen say that the next game keeps the stacks."""
    codes = "next_same_stacks", "next_same_stacks_and_rules", "terms_stacks_kept"
    return any(Text(code) in terms for code in codes)


def warns_of_lost_bets(view: TableView, without: Sequence[str]) -> bool:
    """Return True if the screen says that continuing `without` some names may lose final bets."""
    warnings = {"move_may_lose_bets", "move_may_lose_without" if without else ""}
    return any(text.code in warnings for text in view.next_game.consequences)


def agree(view: TableView, without: tuple[str, ...], rng: random.Random) -> Press:
    """Return the button that agrees to a next table, and leaves out the computers `without`."""
    game = view.next_game
    request = control.NextGame(shown=game.shown, without=without, offer=game.offer)
    button, label, variants = "play-again", "Play again", ["start-without"] if without else []
    can_continue = bool(game.dealers) and not game.is_roll_held
    if can_continue:
        button, label = "continue", "Continue"
    elif game.is_roll_held:
        button, label = "give-up-roll", "End without a winner"
        request = request if game.offer else replace(request, action="new", keep_stacks=True)
    elif not game.offer:
        if keeps := rng.random() < KEEP_STACKS_PROBABILITY:
            label, variants = "Keep stacks", [*variants, "keep-stacks"]
        request = replace(request, action="new", keep_stacks=keeps)
    continues = can_continue and not game.terms
    label += f" without {', '.join(without)}" if without else ""
    warns = warns_of_lost_bets(view, without)
    keeps_stacks = request.keep_stacks or says_stacks_are_kept(game.terms)
    latecomers = latecomers_in(game.notes)
    click = Founding(
        game.computers, without, continues, game.phones, warns, keeps_stacks, latecomers
    )
    follows = game.computers if view.own.name in latecomers else ()
    return Press(button, label, request, founds=click, follows=follows, variants=variants)


def latecomers_in(notes: Sequence[Text]) -> tuple[str, ...]:
    """Return the computers of which a screen says that they join after the start."""
    return names_in(notes, "note_latecomers")


def names_in(notes: Sequence[Text], code: str) -> tuple[str, ...]:
    """Return the names that the note with this code lists, or none without such a note."""
    names = next((note.values["names"] for note in notes if note.code == code), ())
    return tuple(map(str, names if isinstance(names, tuple) else str(names).split(", ")))


def accept(view: TableView, offer: OfferView) -> Press:
    """Return the button that takes the player to the table of the others."""
    variants = {"join-branch": offer.discards, "accept-result": offer.is_finished}
    names_dealers = any(term.code in {"offer_dealers", "offer_was_house"} for term in offer.terms)
    return Press(
        "offer", "Rejoin", control.NextGame(shown=view.next_game.shown), follows=offer.names,
        variants=[button for button, applies in variants.items() if applies],
        discards=offer.discards, counts=view.chain if names_dealers else "",
    )  # fmt: skip


def lobby_whims(lobby: LobbyState) -> Whims:
    """Yield the other buttons of a lobby."""
    yield RARELY, LEAVE_LOBBY
    yield SOMETIMES, replace(QUIT, button="quit-lobby")
    if lobby.agreement.has_agreed:
        yield OFTEN, Press("cancel", "Cancel", control.CancelClick())
    if not lobby.is_host:
        yield SOMETIMES, replace(STOP_SERVING, request=app.AllowPhones(allows=False))
        return
    yield from _request_whims(lobby.requests)
    for player in (player for player in lobby.players if player.request):
        yield SOMETIMES, _decline(player.name, player.request)
    if len(lobby.players) > 1 and not lobby.agreement.has_agreed:
        request = app.UseAsTable(on=not lobby.is_table)
        decides = [Decision(Fact.IS_TABLE, holds=request.on)]
        usually = 1 / 2 if len(lobby.agreement.computers) == 1 else 2 * SOMETIMES
        probability = RARELY if lobby.is_table else usually
        yield probability, Press("use-as-table", "Use as the table", request, decides)
    yield from _phone_start_whims(lobby.phone_start)


def _phone_start_whims(start: PhoneStart | None) -> Whims:
    if start is not None:
        request = app.LetPhonesStart(on=not start.id)
        decides = [Decision(Fact.OWNER_STARTS, holds=not request.on)]
        probability = OFTEN if request.on else SOMETIMES
        yield probability, Press("phone-start", "Let phones start games", request, decides)


def _request_whims(requests: Sequence[JoinRequestView]) -> Whims:
    return ((OFTEN, _decline(each.name, each.id)) for each in requests if not each.approved)


def prompt_whims(view: TableView, rng: random.Random) -> Whims:
    """Yield the unusual answers to what a table's screen asks its owner."""
    game = view.next_game
    is_waiting = game.waiting_for if game.has_agreed else not (view.ended or game.text)
    if game.is_possible and is_waiting and not (view.offer or game.disputed or game.must_confirm):
        press = agree(view, game.waiting_for if game.has_agreed else (), rng)
        yield OFTEN, replace(press, button="hurry", variants=(press.button, *press.variants))
    yield from _phone_start_whims(game.phone_start)
    if view.ended:
        yield OFTEN, HOME
    if view.own.votes:
        yield from _request_whims(view.join_requests)
    if game.has_agreed:
        yield OFTEN, CANCEL_NEXT_GAME
    elif view.offer is not None:
        yield OFTEN, Press("decline-offer", "Not now", control.NextGame("cancel"))


def menu_whims(view: TableView, link: str, party: Party, rng: random.Random) -> Whims:
    """Yield the buttons of the owner's sheets at a table. A party removes only one person."""
    ended_link = Decision(Fact.ENDED_LINK, secret_of(link))
    yield SOMETIMES, Press("reset-link", "Reset the link", control.ResetInvite(), [ended_link])
    yield SOMETIMES, QUIT
    yield 2 * SOMETIMES if view.ended else RARELY, LEAVE
    reads: list[Handled[Any, object]] = [
        web.GetPlayers(),
        web.GetOdds("field"),
        web.GetReport(),
        web.GetStandingsCsv(),
    ]
    reads += (web.GetRoll(roll.number) for roll in view.recent_rolls[:1])
    yield SOMETIMES, Press("browse", "Browse", rng.choice(reads))
    if view.own.name in dict(view.guest_servers):
        yield RARELY, STOP_SERVING
    for name in view.removed_names:
        yield SOMETIMES, let_back(name)
    if not view.own.votes or view.ended:
        return
    yield RARELY, END_GAME
    if not view.locked:
        yield SOMETIMES, operate("lock", named.LockOperation())
    if not view.paused_by:
        yield SOMETIMES, operate("pause", named.PauseOperation())
    others = [each for each in view.players if each is not view.own and not each.removed]
    others = [each for each in others if each.name not in party.reset_guests]  # It bars one key.
    if others and not party.outcasts:
        yield SOMETIMES, remove(rng.choice(others), link)


def seat_whims(own: PlayerView, *, is_shooter: bool) -> Whims:
    """Yield the other buttons of a seat, on a computer or a phone."""
    if own.rebuy:
        yield OFTEN, operate("rebuy", named.RebuyOperation())
    if not own.seated:
        return
    yield RARELY, operate("sit-out", named.LeaveOperation())
    yield RARELY, operate("stay-ready", named.ReadyOperation(stay=not own.stays_ready))
    if is_shooter:
        yield SOMETIMES, operate("pass-dice", named.PassDiceOperation())
    if parts := tuple(named.BetPart(bet.name, bet.stake) for bet in own.bets[:2]):
        yield SOMETIMES, operate("several-bets", named.BetsOperation(bets=parts))
        yield SOMETIMES, operate("reduce", named.TakeDownOperation(bet=parts[-1].bet, amount=1))
