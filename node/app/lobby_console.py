"""A lobby in the terminal: prints its progress, and carries out the host's commands."""

from node.admission.lobby_messages import LobbyView
from node.lifecycle.node import Hosting, Node
from node.network.invite import parse_invite
from node.network.site_link import site_link
from node.replica.genesis import MEMBERS_MAX
from node.replica.names import name_key, normalize_name
from node.runtime.events import StageChanged
from node.terminal.console import ReadLine, print_invite, tell
from node.terminal.status_text import as_sentence


class LobbyConsole:
    """The terminal's view of the lobby that a node hosts or waits in."""

    def __init__(self, node: Node, *, qr: bool, admits_all: bool, how_to_start: str) -> None:
        """Create the console of `node`.

        Args:
            node: The node.
            qr: Also print the invite as a QR code.
            admits_all: Let every nearby player in, without asking the host.
            how_to_start: The start of a sentence that tells the host how to start the game.
        """
        self._node = node
        self._qr, self._admits_all, self._how_to_start = qr, admits_all, how_to_start
        self._shown = StageChanged()
        self._invite_printed = False
        self._version_text = self._relay_warning = ""
        self._requests: tuple[str, ...] = ()

    async def read_commands(self, read: ReadLine) -> None:
        """Carry out `start` and `admit NAME`, and refuse other lines, until the input ends."""
        while line := await read():
            match self._node.stage.value, line.split(maxsplit=1):
                case _, []:
                    pass
                case Hosting(controls=controls), ["start"]:
                    controls.start()
                case Hosting(), ["admit", name]:
                    self._admit(name.strip())
                case Hosting(), _:
                    tell(
                        "The table has not started yet. Type `start` to begin, `admit NAME` to let "
                        "a player in, or press Ctrl-C to quit."
                    )
                case _:
                    tell("You are not at the table yet. Wait, or press Ctrl-C to quit.")

    def _admit(self, name: str) -> None:
        if isinstance(stage := self._node.stage.value, Hosting):
            for identity, nickname in stage.controls.requests().items():
                if name_key(nickname) == name_key(normalize_name(name)):
                    stage.controls.decide(identity, approve=True)

    def show(self, change: StageChanged) -> None:
        """Print what has changed: the invite to standard output, the rest to standard error."""
        previous, self._shown = self._shown, change
        if change.progress != previous.progress:
            tell(change.progress)
        if change.lobby is not None and change.lobby != previous.lobby:
            self._show_lobby(change.lobby)

    def _show_lobby(self, lobby: LobbyView) -> None:
        if lobby.invite and lobby.seats > 1 and not self._invite_printed:
            self._invite_printed = True
            host = parse_invite(lobby.invite).host
            print_invite(site_link(lobby.internet, host, lobby.invite), qr=self._qr)
            tell("Share this invite. Anyone who has it can join with `bitcraps join`.")
        if lobby.version_text not in {"", self._version_text}:
            self._version_text = lobby.version_text
            tell(as_sentence(lobby.version_text))
        if lobby.relay_warning != self._relay_warning:
            self._relay_warning = lobby.relay_warning
            tell(as_sentence(lobby.relay_warning or "a relay is connected again"))
            return
        previous, self._requests = self._requests, lobby.awaiting_approval
        if lobby.invite and previous != lobby.awaiting_approval:
            self._show_requests([name for name in lobby.awaiting_approval if name not in previous])
            return
        if lobby.awaiting_approval and not lobby.invite:
            tell("Seat requested. Waiting for the host to let you in.")
            return
        if not lobby.seats:
            tell("The host is not responding. Retrying...")
            return
        self._show_players(lobby)

    def _show_players(self, lobby: LobbyView) -> None:
        names, count = ", ".join(lobby.nicknames), len(lobby.nicknames)
        if count < lobby.seats == MEMBERS_MAX:
            advice = f"{self._how_to_start} to begin" if lobby.invite else "The host will start"
            tell(f"In the lobby: {names}. {advice} when everyone is here.")
        else:
            tell(f"{count} of {lobby.seats} seats taken: {names}")

    def _show_requests(self, names: list[str]) -> None:
        for name in names:
            if self._admits_all:
                self._admit(name)
            else:
                tell(f"{name} is nearby and wants a seat: type `admit {name}`.")
