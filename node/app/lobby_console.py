"""A lobby in the terminal: prints its progress, and carries out the player's commands."""

from node.control.commands import Help, Refused, lobby_help, parse_lobby_line
from node.control.control import Control
from node.control.requests import ResetInvite
from node.errors import OperatorError
from node.game.params import decode_params
from node.game.registry import valid_rules
from node.lifecycle.node import Node
from node.replica.genesis import MEMBERS_MAX
from node.runtime.events import StageChanged
from node.settings.table_rules import describe_params
from node.terminal.console import ReadLine, print_answer, print_invite, tell
from node.terminal.execute import send_request
from node.terminal.status_text import lobby_advice, seat_questions
from node.texts import Wording
from node.views.lobby import LobbyView
from node.views.wording import as_sentence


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
                if line.strip():
                    await self._execute(line)
            except OperatorError as error:
                tell(as_sentence(str(error)))

    async def _execute(self, line: str) -> None:
        match command := parse_lobby_line(line, self._lobby):
            case Refused(text):
                tell(as_sentence(text))
            case Help():
                tell(as_sentence(lobby_help(self._lobby)))
            case ResetInvite() if self._invite:  # `show` prints the new invite.
                tell((await send_request(Control(self._node), command)).note)
            case _:
                print_answer(await send_request(Control(self._node), command))

    def show(self, change: StageChanged) -> None:
        """Print the lobby's changes: the invite to standard output, the rest to standard error."""
        lobby = self._lobby = change.lobby
        if self._node.options.unattended is not None:  # It has no reader, and seats no computer.
            return
        if lobby is not None and lobby.seats > 1:  # A lobby for one closes at once.
            self.show_invite(lobby.invite)
        lines = [[str(change.progress)], *(self._describe(lobby) if lobby else ())]
        for line in lines:
            tell(" ".join(text for text in line if text and text not in self._sentences))
        self._sentences = {text for line in lines for text in line}

    def show_invite(self, invite: str) -> None:
        """Print an invite to standard output, unless it was the last one printed."""
        if invite not in {"", self._invite}:
            self._invite = invite
            print_invite(invite, qr=self._qr)
            tell("Share this invite. Anyone who has it can join with `bitcraps join`.")

    def _describe(self, lobby: LobbyView) -> list[list[str]]:
        """Return the text that describes the lobby, as a list of sentences for each output line.

        The sentences are kept apart so that `show` can skip those that it printed last time.
        """
        agreement, params = lobby.agreement, decode_params(lobby.params)
        names = ", ".join(each.name for each in lobby.players if not each.is_latecomer)
        people = f"{len(agreement.computers)} of {lobby.seats} seats taken: {names}."
        if len(agreement.computers) < lobby.seats == MEMBERS_MAX:
            people = f"In the lobby: {names}."
        rules = f"Rules of {lobby.table}: {describe_params(params, valid_rules(params))}."
        is_asked, group = not self._node.options.confirms, self._node.group
        reader = group.player.config.nickname if group else ""
        notes = [note.said_to(reader) for note in agreement.notes] if is_asked else []
        return [
            [] if lobby.invite else [rules],
            [people, *notes, lobby_advice(lobby, self._how_to_start, is_asked=is_asked)],
            *([_request_text(request.name, request.note)] for request in lobby.requests),
            *([question] for question in seat_questions(lobby)),
            [str(lobby.warning)],
        ]


def _request_text(name: str, note: Wording) -> str:
    return f"{name} is nearby and wants a seat{note and f' ({note})'}: type `admit {name}`."
