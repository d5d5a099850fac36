"""The API requests that work without the web page, such as submitting operations or leaving.

The requests that serve the page are in `node.web.api.requests`.
"""

__lazy_modules__ = [  # Only the handlers need these. `simulate` parses commands, but runs no node.
    "node.group.next_table.commands", "node.group.roles.joiner", "node.group.roles.lobby_host",
    "node.lifecycle.node", "node.results.report", "node.views.diagnosis",
]  # fmt: skip

import logging
from typing import Annotated, Any, Literal

import msgspec
import trio
from msgspec import Meta

from node.control.api import ALL_FIELDS, Caller, Request, Routes
from node.errors import ErrorCode, OperatorError
from node.game.operations import Roll
from node.game.params import encode_params
from node.game.receipts import Receipt
from node.group.next_table.commands import Cancel, Reconsider
from node.group.roles.joiner import Joiner
from node.group.roles.lobby_host import LobbyHost
from node.lifecycle.node import Hosting, Joining
from node.replica.genesis import MEMBERS_MAX
from node.replica.mempool import AnyOperation
from node.results.report import StandingsReport
from node.texts import Text
from node.views.diagnosis import diagnosis_to_dict
from node.views.lobby import AddressState, LobbyView
from node.views.next_game import NextGameView
from node.views.table import TableView

log = logging.getLogger(__name__)

ROUTES = Routes()
OPERATIONS_MAX = 4_096
GAME_OVER_NOTICE_SECONDS = 2
"""How long a node keeps running after its player's leaving has ended the game.

The delay lets the guests, who play in a browser through this node, receive the result.
"""
RULES_MAX = 128
"""The most rule changes that one request may contain. No game has this many rules."""
APPROVED_KEYS_MAX = 512
"""The most computers that one request approves, so that their keys fit into an HTTP body."""

Name = Annotated[str, Meta(max_length=96)]
Names = Annotated[tuple[Name, ...], Meta(max_length=MEMBERS_MAX)]
Shown = Annotated[str, Meta(max_length=64)]
Key = Annotated[str, Meta(pattern="^[0-9a-f]{64}$", max_length=64)]


@ROUTES.add()
class GetView(Request, frozen=True):
    """Get the table after the last finalized block, as the local player sees it.

    Attributes:
        session: The session to show. A table can have several, each with its own dice and bets.
            -1 selects the first one in which the player is seated, or else the first open one.
        since: The number of the last roll that the caller has seen, or -1. The reply has the last
            six rolls. If more than six follow `since`, it has those, up to the latest 64.
    """

    session: Annotated[int, Meta(ge=-1)] = -1
    since: Annotated[int, Meta(ge=-1)] = -1

    async def handle(self, caller: Caller) -> TableView:
        table = await caller.node.at_table()
        return table.view(
            None if self.session < 0 else self.session, None if self.since < 0 else self.since
        )


@ROUTES.add()
class GetLobby(Request, frozen=True):
    """Get the lobby that the node hosts or waits in, or None."""

    async def handle(self, caller: Caller) -> LobbyView | None:
        stage = caller.node.stage.value
        return stage.lobby if isinstance(stage, Hosting | Joining) else None


@ROUTES.add()
class GetEncodedRules(Request, frozen=True):
    """Get the table's encoded `GameParams`, which select the rules of its game."""

    async def handle(self, caller: Caller) -> bytes:
        return encode_params((await caller.node.at_table()).runtime.replica.final.game.params)


@ROUTES.add()
class GetWarnings(Request, frozen=True):
    """Get the node's warnings that still apply."""

    async def handle(self, caller: Caller) -> tuple[str, ...]:
        return tuple(map(str, caller.node.notices.warnings))


@ROUTES.add()
class GetStatus(Request, frozen=True):
    """Get the node's statistics and the status of its peers."""

    async def handle(self, caller: Caller) -> dict[str, Any]:
        return (await caller.node.at_table()).status()


@ROUTES.add()
class GetDiagnosis(Request, frozen=True):
    """Get an explanation of what the table is waiting for.

    The reply has one wording for players and one for developers, in `player` and `developer`.
    """

    async def handle(self, caller: Caller) -> dict[str, Any]:
        return diagnosis_to_dict((await caller.node.at_table()).diagnose())


@ROUTES.add("GET /standings")
class GetStandings(Request, frozen=True):
    """Get the standings of a game and of its group.

    Attributes:
        group: The name of a group or the start of its id, or "" for the current table's group.
        result: The id of the result to show, or "" for the group's current or latest game.
    """

    group: str = ""
    result: str = ""

    async def handle(self, caller: Caller) -> StandingsReport:
        return await caller.node.reports.standings(self.group, self.result)


@ROUTES.add("POST /results/{result}/{decision}")
class DecideResult(Request, frozen=True):
    """Confirm or reject a game result that a peer has sent (PROTOCOL 16.3).

    The decision determines whether the result counts in this node's standings. The reply is the
    standings that show the result.
    """

    result: str
    decision: Literal["confirm", "reject"]

    async def handle(self, caller: Caller) -> StandingsReport:
        shown = caller.node.results.decide(self.result, counts=self.decision == "confirm")
        caller.node.decisions.set(caller.node.decisions.value + 1)
        return await caller.node.reports.standings(result=shown)


@ROUTES.add("POST /aliases", body=ALL_FIELDS)
class SetAlias(Request, frozen=True):
    """Count a device under another name in this node's standings.

    Attributes:
        device: The start of the device's identity key, in hexadecimal.
        name: The name, or "" for the one that the device has played under.
    """

    device: str
    name: str

    async def handle(self, caller: Caller) -> None:
        table = caller.node.table
        members = () if table is None else table.runtime.replica.final.membership.members
        caller.node.results.set_alias(self.device, self.name, [m.identity for m in members])
        caller.node.decisions.set(caller.node.decisions.value + 1)


@ROUTES.add()
class Submit(Request, frozen=True):
    """Submit a batch of operations, and get the block height and the receipt of each.

    The reply comes when each one is refused or finalized. The height is 0 if the node refused it.
    """

    operations: Annotated[tuple[AnyOperation, ...], Meta(max_length=OPERATIONS_MAX)]

    async def handle(self, caller: Caller) -> tuple[tuple[int, Receipt], ...]:
        table = await caller.node.at_table()
        caller.charge(len(self.operations))
        if table.group.let_taps_pass and any(type(each) is Roll for each in self.operations):
            await table.group.let_taps_pass()
        if table.runtime.departure.is_leaving:
            raise OperatorError(Text("leaving_table"))
        answers = await table.runtime.submit(self.operations)
        return tuple((answer.height, answer.receipt) for answer in answers)


@ROUTES.add("POST /requests/{id}/{decision}")
class DecideRequest(Request, frozen=True):
    """Approve or decline a request to join the lobby or the table (PROTOCOL 15.3).

    `id` identifies a request in the table view's `join_requests` or in the lobby. It is a hash of
    the applicant's keys, name and role, the opening stack, and the seat that would be replaced. The
    reply comes at once, and the view then shows the approvals.
    """

    id: str
    decision: Literal["approve", "decline"]

    async def handle(self, caller: Caller) -> None:
        (await caller.node.driver()).requests.decide(self.id, approves=self.decision == "approve")


@ROUTES.add("POST /computers/approve", body=ALL_FIELDS)
class ApproveComputers(Request, frozen=True):
    """Approve computers that are at the table, so that this node takes bets (PROTOCOL 15.1).

    `keys` are those of the table view's `unapproved` that the player has seen. A key that is not
    listed there is ignored.
    """

    keys: Annotated[tuple[Key, ...], Meta(max_length=APPROVED_KEYS_MAX)]

    async def handle(self, caller: Caller) -> None:
        (await caller.node.at_table()).member.approve_computers({*map(bytes.fromhex, self.keys)})


@ROUTES.add("POST /hall/{decision}")
class DecideHall(Request, frozen=True):
    """Approve or decline seating more than 64 phones (PROTOCOL 15.3).

    At a table, an approval is a vote, and a quorum must approve. In a lobby, it changes the rules.
    After a decline, this node does not ask again before the next table.
    """

    decision: Literal["approve", "decline"]

    async def handle(self, caller: Caller) -> None:
        await (await caller.node.driver()).requests.decide_hall(approves=self.decision == "approve")


@ROUTES.add("POST /addresses", body=ALL_FIELDS)
class DecideAddress(Request, frozen=True):
    """Decide on the phones of one address, for all games of the group (PROTOCOL 15.3, 15.7).

    Attributes:
        address: One of the `addresses` in the table view or in the lobby.
        state: `allowed` lifts the limit on its new phones, and `declined` refuses those beyond the
            limit. `blocked` refuses all of its phones, and votes to remove those that have a seat.
            `limited` undoes a decision.
    """

    address: Name
    state: AddressState

    async def handle(self, caller: Caller) -> None:
        (await caller.node.driver()).requests.decide_address(self.address, self.state)


class RemoveReply(msgspec.Struct, frozen=True):
    """The outcome of removing a player.

    `continues` is true if the table is too small to vote them out, so that this node proposes to
    continue at a new table without them.
    """

    continues: bool


@ROUTES.add("POST /remove", body=ALL_FIELDS)
class RemovePlayer(Request, frozen=True):
    """Remove all devices of a person from the group, and from the table (PROTOCOL 15.7).

    This node votes to remove the person. A table with only two or three validators cannot vote a
    validator out. In that case, this node stops voting instead, and proposes to continue at a new
    table without the person.
    """

    name: Name

    async def handle(self, caller: Caller) -> RemoveReply:
        return RemoveReply(await (await caller.node.at_table()).member.remove(self.name))


@ROUTES.add("POST /let-back", body=ALL_FIELDS)
class LetBack(Request, frozen=True):
    """Undo the removal of a person, so that they can ask to join again.

    `name` is one of the table view's `removed_names`. A table that has barred the person's key
    still refuses that key.
    """

    name: Name

    async def handle(self, caller: Caller) -> None:
        (await caller.node.driver()).group.let_back(self.name)


@ROUTES.add()
class ServePhones(Request, frozen=True):
    """Close the guest server and keep it from opening by itself for this group, or undo that."""

    serves: bool

    async def handle(self, caller: Caller) -> None:
        group = (await caller.node.at_table()).group
        if self.serves and not (group.serves_phones or group.roster.declines_phones):
            raise OperatorError(Text("not_serving_phones"), hint="or start it with --guests")
        group.serve_phones(serves=self.serves)


class InviteReply(msgspec.Struct, frozen=True):
    """This node's invite to the group.

    If the group has a web site for phones, `invite` is a URL on that site that contains the invite.

    An unattended server seats only phones. It gives their link in `phone_link`, which is empty
    while it serves no phones. At any other node, that field is null.
    """

    invite: str
    phone_link: str | None = None


async def _invite_reply(caller: Caller) -> InviteReply:
    group = (await caller.node.driver()).group
    is_server = caller.node.options.unattended is not None
    return InviteReply(group.link, caller.phone_link() if is_server else None)


@ROUTES.add("GET /invite")
class GetInvite(Request, frozen=True):
    """Get an invite to this node's group. It leads to whichever game the node is in when used."""

    async def handle(self, caller: Caller) -> InviteReply:
        return await _invite_reply(caller)


@ROUTES.add("POST /invite/reset")
class ResetInvite(Request, frozen=True):
    """Replace this node's invite and its QR code, so that earlier ones stop working.

    Players that this node already knows can still join without the new invite. An unattended
    server knows nobody, so there the old link only keeps the seats of the running game.
    """

    async def handle(self, caller: Caller) -> InviteReply:
        (await caller.node.driver()).group.reset_links()
        return await _invite_reply(caller)


@ROUTES.add("POST /app/start", body=ALL_FIELDS)
class StartGame(Request, frozen=True):
    """Approve the players in the lobby that this node hosts, and start the game with them.

    The game starts as soon as all of them have agreed.

    Attributes:
        shown: The id of the lobby screen that the player saw (the lobby's `agreement.shown`), or ""
            for the current one.
        without: The names of the computers to leave out.
    """

    shown: Shown = ""
    without: Names = ()

    async def handle(self, caller: Caller) -> None:
        if not isinstance(caller.node.stage.value, Hosting):
            raise OperatorError(Text("only_host_starts"))
        await (await caller.node.driver()).agree(self.shown, without=self.without)


@ROUTES.add("POST /app/ready", body=ALL_FIELDS)
class AgreeToLobby(Request, frozen=True):
    """Agree to play in another host's lobby.

    `shown` is the id of the lobby screen that the player saw, or "" for the current one.
    """

    shown: Shown = ""

    async def handle(self, caller: Caller) -> None:
        stage = caller.node.stage.value
        if not isinstance(stage, Joining) or stage.lobby is None:
            raise OperatorError(Text("not_in_lobby"))
        await (await caller.node.driver()).agree(self.shown)


@ROUTES.add("POST /app/cancel")
class CancelClick(Request, frozen=True):
    """Withdraw the player's agreement to start the game. They stay in the lobby."""

    async def handle(self, caller: Caller) -> None:
        (await caller.node.driver()).step(Cancel())


@ROUTES.add("POST /app/join-group", body=ALL_FIELDS)
class JoinGroup(Request, frozen=True):
    """Leave this node's lobby for the group's other lobby or table, which a known computer has.

    A host's own lobby closes. The request approves nobody.

    Attributes:
        id: The id of that place in the app's `group_places`, or "" for the one that is offered now.
    """

    id: Shown = ""

    async def handle(self, caller: Caller) -> None:
        role = caller.node.group.role if caller.node.group else None
        if not isinstance(role, LobbyHost | Joiner):
            raise OperatorError(Text("group_not_found"), ErrorCode.NOT_FOUND)
        await role.join_elsewhere(self.id)


class LeaveReply(msgspec.Struct, frozen=True):
    """The outcome of a request to leave the table.

    Attributes:
        handed_over: The node gave up its seats and its role as a validator before the timeout, so
            the table no longer needs it.
        ended: The game is over.
    """

    handed_over: bool = False
    ended: bool = False


@ROUTES.add("POST /leave")
class LeaveTable(Request, frozen=True):
    """Leave the table: give up the player's seats and validator role, then close the table here.

    The node first waits until the table no longer needs it. One of two validators keeps its seat
    and its role, and is absent until it returns.
    """

    async def handle(self, caller: Caller) -> LeaveReply:
        table = await caller.node.at_table()
        runtime = table.runtime
        table.driver.step(Cancel())
        handed_over = not runtime.is_suspended and await runtime.departure.leave()
        log.info("the local player has left handed_over=%s", handed_over)
        ended = runtime.replica.final.membership.has_ended
        try:
            if ended and table.group.serves_phones:
                await trio.sleep(GAME_OVER_NOTICE_SECONDS)
        finally:
            runtime.stop()
            if table.driver.next_table is not None:  # It was too late to cancel the move.
                caller.node.go_home()
        return LeaveReply(handed_over=handed_over, ended=ended)


@ROUTES.add("POST /next-game", body=ALL_FIELDS)
class NextGame(Request, frozen=True):
    """Agree to the next game, at a table that has ended or is stalled (PROTOCOL 15.4).

    The reply comes at once, and shows how far the players are from agreeing. When the next game
    starts, `chain` changes in the table view (`GET /table`).

    Attributes:
        action: `continue` agrees to play on (in a new game if this one is over, which keeps the
            stacks unless it was a finished match; it is refused while `next_game.is_roll_held`),
            `new` proposes a new game,
            `start` starts without the players who have not agreed, and `cancel` withdraws the
            agreement. If the table view has an `offer` to join another table, `continue` asks for a
            seat there, and `cancel` declines it unless there is an agreement to withdraw.
            `reconsider` brings a declined offer back.
        shown: The id of the screen that the player saw and agrees to, copied from `next_game.shown`
            in the table view. "" means the current screen.
        without: The names of the computers to leave out.
        offer: With `continue`: the id of proposed terms to accept instead of the same rules and
            stacks, copied from `next_game.offer` in the table view.
        keep_stacks: With `new`: players keep their stacks instead of getting the buy-in.
        rules: With `new`: the changes to the rules, as `NAME=VALUE`. The names include `game`,
            `buy_in` and `bank`.
    """

    action: Literal["continue", "new", "start", "cancel", "reconsider"] = "continue"
    shown: Shown = ""
    without: Names = ()
    offer: Annotated[str, Meta(max_length=64)] = ""
    keep_stacks: bool = False
    rules: Annotated[tuple[str, ...], Meta(max_length=RULES_MAX)] = ()

    async def handle(self, caller: Caller) -> NextGameView:
        table = await caller.node.at_table()
        member, shown, without = table.member, self.shown, self.without
        match self.action:
            case "continue":
                await member.continue_game(self.offer, shown, without)
            case "new":
                await member.new_game(self.rules, shown, without, keeps_stacks=self.keep_stacks)
            case "start":
                await member.start(shown, without)
            case "cancel":
                table.driver.step(Cancel())
            case "reconsider":
                table.driver.step(Reconsider())
        return table.next_game_view()


@ROUTES.add()
class CloseTable(Request, frozen=True):
    """Close the lobby or the table on this node. The player keeps their seat.

    The app then returns to its Home screen. A node that has no Home screen stops.
    """

    async def handle(self, caller: Caller) -> None:
        log.info("stop requested by a client")
        caller.node.go_home()
