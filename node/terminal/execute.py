"""Send the prompt's commands to the node, for the terminal, its lobby and `play -c`."""

import msgspec

from node.control.commands import (
    ListAddresses,
    ListPlayers,
    Play,
    RemoteCommand,
    RequestCommand,
    ShowQrCode,
    ShowStandings,
    refusal_text,
)
from node.control.control import NodeAccess
from node.control.requests import (
    ApproveComputers,
    DecideAddress,
    DecideHall,
    GetInvite,
    GetLobby,
    GetStandings,
    GetStatus,
    InviteReply,
    LeaveTable,
    LetBack,
    RemovePlayer,
    ResetInvite,
    ServePhones,
)
from node.errors import ErrorCode, OperatorError
from node.game.rules import GameRules
from node.qr import qr_text
from node.results.standings_text import standings_text
from node.terminal.status_text import addresses_text, leave_text, removal_text
from node.texts import join_names
from node.views.lobby import AddressState, address_text
from node.views.players import PlayerSession, players_text
from node.views.table import TableView

_ADDRESS_TEXTS: dict[AddressState, str] = {
    "allowed": "Any number of phones may join {}.",
    "declined": "No phones beyond the limit may join {}.",
    "blocked": "No phone may join {} here. If your computer votes, it votes to remove the others.",
    "limited": "Phones may ask to join {} again.",
}
_INVITE_NOTE = "Send this invite to your friends, for `bitcraps join`."
_LINK_NOTE = "Players open this link on their phones."
_OLD_INVITE_NOTE = "The old invite now works only for those who have played with you."
_OLD_LINK_NOTE = "The old link admits nobody now. Phones that have a seat can finish the game."


class Answer(msgspec.Struct, frozen=True):
    """What the node replied to a command. It omits what the table's next view shows.

    Attributes:
        text: Sentences.
        lines: Lines with their own layout and line endings, such as the standings.
        verbatim: Lines that would not work if they were wrapped, such as an invite.
        note: A remark that is not part of the result, which `play -c` prints to standard error.
    """

    text: str = ""
    lines: str = ""
    verbatim: str = ""
    note: str = ""


async def execute(
    node: NodeAccess, command: RemoteCommand, view: TableView, rules: GameRules
) -> Answer:
    """Carry out a command at the table that `view` shows.

    Raises:
        OperatorError: The command was refused, or one of its operations.
    """
    match command:
        case Play():
            try:
                receipts = [answer.receipt for answer in await node.submit(command.operations)]
            except OperatorError as error:
                if error.code != ErrorCode.UNAPPROVED_COMPUTERS:
                    raise
                raise OperatorError(f"{error}: type `approve`, or `leave table`") from None
            if any(receipt.code for receipt in receipts):
                raise OperatorError(refusal_text(receipts, view, rules, command.note))
            return Answer(note=command.note)
        case RemovePlayer(name=name):
            try:
                return Answer(removal_text(name, await node.call(command), view))
            except OperatorError as error:
                if error.code != ErrorCode.NOT_FOUND:
                    raise
                raise OperatorError(
                    f"{error}: `players` lists the names, and `down` takes down a bet"
                ) from None
        case ApproveComputers(keys=keys):
            await node.call(command)
            names = [computer.name for computer in view.unapproved if computer.key in keys]
            return Answer(f"You approved {join_names(names)}.")
        case ServePhones():
            await node.call(command)
            serves = "serves" if command.serves else "no longer serves"
            return Answer(f"This computer {serves} this group's phones.")
        case LeaveTable():
            return Answer(leave_text(await node.call(command)))
        case ShowStandings():
            return Answer(lines=standings_text(await node.call(GetStandings())))
        case ListPlayers():
            players = (await node.call(GetStatus()))["players"]
            return Answer(lines=players_text(msgspec.convert(players, tuple[PlayerSession, ...])))
        case _:
            return await send_request(node, command)


async def send_request(node: NodeAccess, command: RequestCommand) -> Answer:
    """Carry out a command that needs no view of a table. Raises `OperatorError` if refused."""
    match command:
        case GetInvite():
            reply = await node.call(command)
            note = _LINK_NOTE if reply.phone_link else _INVITE_NOTE
            return Answer(verbatim=f"{_link_to_share(reply)}\n", note=note)
        case ResetInvite():
            reply = await node.call(command)
            if reply.phone_link is None:
                return Answer(verbatim=f"{reply.invite}\n", note=_OLD_INVITE_NOTE)
            line = reply.phone_link and f"{reply.phone_link}\n"
            return Answer(verbatim=line, note=_OLD_LINK_NOTE)
        case ShowQrCode():
            return Answer(verbatim=qr_text(_link_to_share(await node.call(GetInvite()))))
        case ListAddresses():
            view = await node.call(GetLobby()) or await node.view()
            return Answer(lines=addresses_text(view.addresses))
        case DecideAddress(address=address, state=state):
            await node.call(command)
            return Answer(_ADDRESS_TEXTS[state].format(address_text(address)))
        case DecideHall(decision="decline"):
            await node.call(command)
            return Answer("Further phones wait for a free seat. `hall open` changes that.")
        case LetBack(name=name):
            await node.call(command)
            return Answer(
                f"{name} may ask to join again, except at a table that has already excluded them."
            )
        case _:
            await node.call(command)
            return Answer()


def _link_to_share(reply: InviteReply) -> str:
    """Return what a new player needs. Raises `OperatorError` at a server that serves no phones."""
    if reply.phone_link == "":
        raise OperatorError("this server is not serving phones now, so it has no link")
    return reply.phone_link or reply.invite
