"""`bitcraps play -c`: run one of the prompt's commands, and return only its answer.

A terminal prints every change at the table, so most commands need no answer there. This module
waits for the change that a command causes, and describes only that.
"""

from collections.abc import Callable

import trio
from msgspec.structs import replace

from node.control.commands import (
    Help,
    ListSessions,
    Play,
    Quit,
    Redraw,
    Refused,
    RemoteCommand,
    WatchSession,
    lobby_help,
    parse_line,
    parse_lobby_line,
)
from node.control.control import NodeAccess
from node.control.requests import (
    AgreeToLobby,
    DecideHall,
    DecideRequest,
    GetDiagnosis,
    GetLobby,
    NextGame,
    RemovePlayer,
    StartGame,
)
from node.errors import OperatorError
from node.game.operations import Roll
from node.game.rules import GameRules
from node.replica.membership import EndGame, SetLocked
from node.runtime.events import StageChanged
from node.terminal.execute import Answer, execute, send_request
from node.terminal.status_text import (
    lobby_advice,
    motion_text,
    removal_progress,
    session_changes,
    sessions_text,
    table_notices,
    waiting_text,
)
from node.terminal.table_text import (
    help_text,
    new_rolls,
    player_changes,
    render_roll,
    render_table,
    turn_text,
)
from node.texts import join_names
from node.views.lobby import JoinRequestView, LobbyView
from node.views.table import TableView
from node.views.wording import as_sentence

CONFIRM_SECONDS = 60
"""How long a command waits for the node's reply. Its operations stay pending after that."""
OUTCOME_SECONDS = 10
"""How long an accepted command waits for the dice or for other players, to report the outcome.

That is enough for nodes that agree by themselves. The command remains valid after that.
"""
_HALL_IS_OPEN = "The table is a hall."


async def run_line(node: NodeAccess, line: str) -> Answer:
    """Carry out one line of the prompt, in a lobby or at a table.

    Raises:
        OperatorError: The command was refused, or not confirmed within `CONFIRM_SECONDS`.
    """
    if (lobby := await node.call(GetLobby())) is not None:
        return await _run_in_lobby(node, line, lobby)
    view, rules = await node.view(), await node.rules()
    match command := parse_line(line, view, rules):
        case Refused(text):
            raise OperatorError(text)
        case Quit():
            raise OperatorError("there is no terminal to quit: `leave table` stops your node")
        case Help(topic):
            return Answer(lines=help_text(view.current_rules(rules), topic))
        case ListSessions():
            return Answer(lines=sessions_text(view))
        case Redraw():
            return Answer(lines=render_table(view, view.pending))
        case WatchSession(session):
            return Answer(lines=render_table(await node.view(session), view.pending))
        case NextGame() if line.strip().lower() != "accept":  # Nobody has seen what is proposed.
            return await _run_at_table(node, replace(command, offer=""), view, rules)
        case _:
            return await _run_at_table(node, command, view, rules)


async def _run_at_table(
    node: NodeAccess, command: RemoteCommand, view: TableView, rules: GameRules
) -> Answer:
    with trio.move_on_after(CONFIRM_SECONDS) as timeout:
        answer = await execute(node, command, view, rules)
    if timeout.cancelled_caught:
        reason = (await node.call(GetDiagnosis()))["player"]
        raise OperatorError(f"still pending after {CONFIRM_SECONDS} s: {reason}")
    outcome = await _outcome(node, command, view)
    return replace(answer, text=" ".join(filter(None, (outcome, answer.text))))


async def _run_in_lobby(node: NodeAccess, line: str, lobby: LobbyView) -> Answer:
    match command := parse_lobby_line(line, lobby):
        case Refused(text):
            raise OperatorError(text)
        case Help():
            return Answer(as_sentence(lobby_help(lobby)))
        case DecideRequest():
            await node.call(command)
            return Answer(f"You approved {_request(command, lobby.requests).name}.")
        case DecideHall(decision="approve"):
            await node.call(command)
            return Answer(_HALL_IS_OPEN)
        case StartGame() | AgreeToLobby():
            await node.call(command)
            return Answer(await _lobby_outcome(node))
        case _:
            return await send_request(node, command)


async def _lobby_outcome(node: NodeAccess) -> str:
    """Return how the start of the game stands. Only the host waits for it."""
    with trio.move_on_after(OUTCOME_SECONDS):
        async with node.watch(StageChanged) as events:
            while (lobby := await node.call(GetLobby())) and lobby.invite:
                await events.receive()
    if lobby := await node.call(GetLobby()):
        return lobby_advice(lobby) or "Starting the game."
    names = [player.name for player in (await node.view()).players]
    return f"The game has started with {join_names(sorted(names))}."


async def _outcome(node: NodeAccess, command: RemoteCommand, before: TableView) -> str:
    """Return what an accepted command has changed at the table, which `before` showed."""
    match command:
        case Play(operations=(SetLocked(), *_)):
            return f"The table is {'locked' if (await node.view()).locked else 'unlocked'}."
        case Play(operations=(EndGame(), *_)):
            view = await _wait(
                node, lambda view: view.ended or bool(_open_motion(view, "end_game"))
            )
            if view.ended:
                return "The game is over."
            return _open_motion(view, "end_game") or turn_text(view)
        case DecideHall(decision="approve"):
            return _open_motion(await node.view(), "open_hall") or _HALL_IS_OPEN
        case Play(operations=(Roll(), *_)):
            view = await _wait(node, lambda view: view.rolls > before.rolls or view.ended)
            names = [player.name for player in view.players]
            rolls = new_rolls(before, view)[:1]
            lines = [
                line.strip() for roll in rolls for line in render_roll(roll, names, me=before.me)
            ]
            return " ".join(lines) or turn_text(view)
        case Play(shows=int(session)):
            return turn_text(await node.view(session))
        case Play():
            view = await node.view(before.session)
            is_comparable = before.me >= 0 and before.session in {-1, view.session}
            own = player_changes(before, view, view.me) if is_comparable else []
            return "\n".join((*own, *session_changes(before, view))) or turn_text(view)
        case RemovePlayer(name=name):
            return removal_progress(name, await node.view())
        case DecideRequest():
            return await _approval_outcome(node, _request(command, before.join_requests))
        case NextGame():
            return await _next_game_outcome(node, command, before)
        case _:
            return ""


async def _wait(node: NodeAccess, condition: Callable[[TableView], bool]) -> TableView:
    """Return the first view that satisfies `condition`, or the one after `OUTCOME_SECONDS`."""
    with trio.move_on_after(OUTCOME_SECONDS):
        return await node.wait_for_view(condition)
    return await node.view()


def _open_motion(view: TableView, kind: str) -> str:
    return next((motion_text(motion, view) for motion in view.motions if motion.kind == kind), "")


def _request(command: DecideRequest, requests: tuple[JoinRequestView, ...]) -> JoinRequestView:
    return next(request for request in requests if request.id == command.id)


async def _approval_outcome(node: NodeAccess, before: JoinRequestView) -> str:
    """Return how a join request stands after its approval. Raises `OperatorError` if it is gone."""
    name, counted = before.name, 0 if before.approved else before.approvals

    def request_in(view: TableView) -> JoinRequestView | None:
        return next((request for request in view.join_requests if request.id == before.id), None)

    def is_settled(view: TableView) -> bool:
        if (request := request_in(view)) is None or view.quorum_shortfall:
            return True
        # For a new phone, the other validators add their approvals automatically.
        others_decide = request.replaces or not request.guest
        return bool(others_decide) and request.approvals > counted

    view = await _wait(node, is_settled)
    if (request := request_in(view)) is not None:
        text = f"You approved {name}, who has {request.approvals} of {request.needed} approvals."
        if view.quorum_shortfall:
            return f"{text} {waiting_text(view.quorum_shortfall, view.offline, view.elsewhere)}"
        return text
    if before.key not in view.member_keys:
        raise OperatorError(f"{name} is no longer waiting to join")
    return f"{name}'s seat is restored." if before.replaces else f"{name} has joined the table."


async def _next_game_outcome(node: NodeAccess, command: NextGame, before: TableView) -> str:
    """Return how the agreement on the next game stands.

    Raises:
        OperatorError: The player's agreement was withdrawn, or must be given again.
    """
    offer = before.offer if command.action == "continue" and not command.offer else None
    if offer is not None and offer.kind == "lobby":
        return f"You are on the way to the lobby of {join_names(offer.names)}."

    def is_waiting(view: TableView) -> bool:
        if view.chain != before.chain:
            return view.me < 0 or view.next_game.is_seating
        return view.next_game.is_agreed or bool(view.offer and view.offer.is_asking)

    view = await _wait(node, lambda view: not is_waiting(view))
    if view.chain != before.chain:
        if offer is not None and offer.kind == "stored":
            return "You are back at your table of their game."
        takes_offer = command.offer or command.action == "start"
        is_new = command.action == "new" or (takes_offer and before.next_game.terms)
        if is_new or not before.next_game.consequences:
            return "The next game has started."
        return " ".join(("The game continues at a new table.", *table_notices(view)))
    text = str(view.offer_text) or view.next_game.text or turn_text(view)
    is_done = command.action == "cancel" or (offer is not None and offer.kind == "next_game")
    if view.next_game.is_possible and not (is_done or is_waiting(view)):
        raise OperatorError(text)
    return text
