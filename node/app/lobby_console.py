"""A lobby in the terminal: prints its progress, and carries out the player's commands."""

from node.control.control import Control
from node.control.requests import AgreeToLobby, LetBack, ResetInvite, StartGame
from node.errors import OperatorError
from node.game.params import decode_params
from node.game.registry import valid_rules
from node.lifecycle.node import Hosting, Joining, Node
from node.replica.genesis import MEMBERS_MAX
from node.runtime.events import StageChanged
from node.settings.table_rules import describe_params
from node.terminal.commands import Message, parse_admit
from node.terminal.console import ReadLine, print_invite, tell
from node.terminal.status_text import INVITE_WAS_RESET, as_sentence, let_back_text
from node.views.lobby import LobbyView
from node.views.next_game import start_without_text
from node.views.wording import join_names


class LobbyConsole:
    """The terminal's view of the lobby that a node hosts or waits in."""

    def __init__(self, node: Node, *, qr: bool, how_to_start: str) -> None:
        """Create the console of `node`.

        Args:
            node: The node.
            qr: Also print the invite as a QR code.
            how_to_start: The start of a sentence that tells the host how to start the game.
        """
        self._node, self._qr, self._how_to_start = node, qr, how_to_start
        self._lobby: LobbyView | None = None  # As it was last printed. A command refers to that.
        self._sentences: set[str] = set()
        self._invite = ""

    async def read_commands(self, read: ReadLine) -> None:
        """Carry out the commands of a lobby, and refuse other lines, until the input ends."""
        while line := await read():
            try:
                await self._execute(line.split())
            except OperatorError as error:
                tell(as_sentence(str(error)))

    async def _execute(self, words: list[str]) -> None:
        node, lobby = Control(self._node), self._lobby
        shown = "" if lobby is None else lobby.agreement.shown
        match self._node.stage.value, words:
            case _, []:
                pass
            case Hosting(), ["start"]:
                await node.call(StartGame(shown))
            case Hosting(), ["start", "without", *name] if name:
                await node.call(StartGame(shown, (" ".join(name),)))
            case Hosting(), ["admit", *name] if lobby is not None:
                if isinstance(command := parse_admit(" ".join(name), lobby.requests), Message):
                    raise OperatorError(command.text)
                await node.call(command)
            case Hosting(), ["invite", "reset"]:
                await node.call(ResetInvite())
                tell(INVITE_WAS_RESET)
            case Hosting() | Joining(), ["let", "back", *name] if name:
                await node.call(LetBack(" ".join(name)))
                tell(let_back_text(" ".join(name)))
            case Hosting(), _:
                tell(
                    "The table has not started yet. Type `start`, `start without NAME`, `admit "
                    "NAME`, `let back NAME` or `invite reset`, or press Ctrl-C to quit."
                )
            case Joining(), ["ready"]:
                await node.call(AgreeToLobby(shown))
            case Joining(), _ if lobby is not None:
                tell("The table has not started yet. Type `ready`, or press Ctrl-C to quit.")
            case _:
                tell("You are not at the table yet. Wait, or press Ctrl-C to quit.")

    def show(self, change: StageChanged) -> None:
        """Print the lobby's changes: the invite to standard output, the rest to standard error."""
        lobby = self._lobby = change.lobby
        if lobby is not None and lobby.seats > 1 and lobby.invite not in {"", self._invite}:
            self._invite = lobby.invite
            print_invite(lobby.invite, qr=self._qr)
            tell("Share this invite. Anyone who has it can join with `bitcraps join`.")
        lines = [[change.progress], *(self._describe(lobby) if lobby else ())]
        for line in lines:
            tell(" ".join(text for text in line if text and text not in self._sentences))
        self._sentences = {text for line in lines for text in line}

    def _describe(self, lobby: LobbyView) -> list[list[str]]:
        """Return the text that describes the lobby, as a list of sentences for each output line.

        The sentences are kept apart so that `show` can skip those that it printed last time.
        """
        agreement, params = lobby.agreement, decode_params(lobby.params)
        names = ", ".join(player.name for player in lobby.players)
        people = f"{len(agreement.computers)} of {lobby.seats} seats taken: {names}."
        if len(agreement.computers) < lobby.seats == MEMBERS_MAX:
            people = f"In the lobby: {names}."
        rules = f"Rules of {lobby.table}: {describe_params(params, valid_rules(params.rules))}."
        notes = () if self._node.options.confirms else agreement.notes
        return [
            [] if lobby.invite else [rules],
            [people, *notes, self._advice(lobby)],
            *(
                [f"{request.name} is nearby and wants a seat: type `admit {request.name}`."]
                for request in lobby.requests
            ),
            [lobby.warning and as_sentence(lobby.warning)],
        ]

    def _advice(self, lobby: LobbyView) -> str:
        """Return what the player should do or is waiting for, or ""."""
        agreement, is_asked = lobby.agreement, not self._node.options.confirms
        if not lobby.invite:
            if is_asked and (agreement.must_confirm or not agreement.has_agreed):
                return "Type `ready` to agree."
            return "Waiting for the host to start the game."
        if is_asked and agreement.disputed:
            return start_without_text(agreement.without or agreement.disputed)
        if is_asked and agreement.must_confirm:
            return "Type `start` to agree."
        if is_asked and (awaited := agreement.waiting_for):
            return f"Waiting for {join_names(awaited)} to be ready. {start_without_text(awaited)}"
        if lobby.seats == MEMBERS_MAX and not agreement.has_agreed:
            return f"{self._how_to_start} to begin when everyone is here."
        return ""
