"""API requests from the app's web page, such as to open a table, let players in, or quit."""

from pathlib import Path
from tempfile import TemporaryDirectory

import msgspec
import trio

from node.app.home import Home
from node.app.page import Owner
from node.control import requests as control
from node.control.api import ALL_FIELDS, Request, Routes
from node.errors import ErrorCode, OperatorError, invalid_input, trying_to
from node.group.roles.lobby_host import LobbyHost
from node.network.diagnostics import DiagnosticResult, check_local_network
from node.network.invite import format_invite, guest_link
from node.network.public_url import parse_public_url
from node.recording.log_setup import log_failure
from node.settings.new_table import TableForm, TableRequest, parse_form
from node.storage.internet import InternetOptions, internet_notice
from node.system import OWN_COMMAND
from node.texts import Text, Wording
from node.views.wording import as_sentence
from node.web.api import requests as web
from node.web.guests import requests as guests
from node.web.http.server import Response
from node.web.state.app_state import AppState
from transport.base import parse_address

ROUTES = Routes([*control.ROUTES, *web.ROUTES, *guests.ROUTES])
"""All routes of the web servers."""


def _home(caller: Owner) -> Home:
    if not isinstance(caller.page, Home):
        raise OperatorError(Text("run_by_terminal"))
    return caller.page


@ROUTES.add("GET /app/rules")
class GetTableForm(Request, frozen=True):
    """Get the choices for a new table, or for the next game of the `group` with this id."""

    group: str = ""

    async def handle(self, caller: Owner) -> TableForm:
        return _home(caller).table_form(self.group)


@ROUTES.add("POST /app/tables", body="form")
class CreateTable(Request, frozen=True):
    """Open a lobby."""

    form: TableRequest

    async def handle(self, caller: Owner) -> AppState:
        await _home(caller).create_table(self.form)
        return caller.app.value


class TableCheck(msgspec.Struct, frozen=True):
    """The first problem of a New table form, or "". A string starts with its field's label."""

    problem: Wording


@ROUTES.add("POST /app/check-table", body="form")
class CheckTable(Request, frozen=True):
    """Check a New table form, except for its house edges, without opening a lobby."""

    form: TableRequest

    async def handle(self, _caller: Owner) -> TableCheck:
        try:
            parse_form(self.form)
        except OperatorError as error:
            return TableCheck(error.wording)
        return TableCheck("")


@ROUTES.add("POST /app/join", body=ALL_FIELDS)
class JoinTable(Request, frozen=True):
    """Join a lobby or a running table.

    `nearby` is the id of one of the app's `nearby` or `group_places`. If it is "", the invite in
    the pasted text `link` is used.
    """

    nickname: str
    link: str = ""
    nearby: str = ""

    async def handle(self, caller: Owner) -> AppState:
        _home(caller).join(self.nickname, self.link, self.nearby)
        return caller.app.value


@ROUTES.add("POST /app/bluetooth", body=ALL_FIELDS)
class SetBluetooth(Request, frozen=True):
    """Turn Bluetooth on or off for all later games. If it is unavailable, the error says why."""

    on: bool

    async def handle(self, caller: Owner) -> AppState:
        await _home(caller).set_bluetooth(is_on=self.on)
        return caller.app.value


@ROUTES.add("POST /app/practice", body=ALL_FIELDS)
class Practice(Request, frozen=True):
    """Open a table with bots, and play there under `nickname` or else as "Player".

    `name` is the table's name. If it is empty or invalid, the table is called "Practice".
    """

    nickname: str = ""
    name: str = ""

    async def handle(self, caller: Owner) -> AppState:
        _home(caller).practice(self.nickname, self.name)
        return caller.app.value


@ROUTES.add("POST /app/resume", body=ALL_FIELDS)
class ResumeGame(Request, frozen=True):
    """Return to the unfinished game with this id, or to a group's `last_table`."""

    id: str

    async def handle(self, caller: Owner) -> AppState:
        _home(caller).resume(self.id)
        return caller.app.value


@ROUTES.add("POST /app/games/{id}/delete")
class DeleteGame(Request, frozen=True):
    """Delete a game's files and keep its result. With an unsettled roll, this needs `force`."""

    id: str
    force: bool = False

    async def handle(self, caller: Owner) -> AppState:
        _home(caller).delete_game(self.id, force=self.force)
        return caller.app.value


@ROUTES.add("POST /app/groups/{id}/delete")
class DeleteGroup(Request, frozen=True):
    """Delete a group's games and results, and the player's local notes on that group.

    If one of the games has an unsettled roll, this needs `force`.
    """

    id: str
    force: bool = False

    async def handle(self, caller: Owner) -> AppState:
        _home(caller).delete_group(self.id, force=self.force)
        return caller.app.value


@ROUTES.add("POST /app/home")
class GoHome(Request, frozen=True):
    """Close the lobby or the table, keep the seat, and wait until the page shows Home."""

    async def handle(self, caller: Owner) -> AppState:
        await _home(caller).go_home()
        return caller.app.value


def _hosted_lobby(caller: Owner) -> LobbyHost:
    group = caller.node.group
    if group is None or not isinstance(group.role, LobbyHost):
        raise OperatorError(Text("not_hosting"))
    return group.role


@ROUTES.add("POST /app/use-as-table", body=ALL_FIELDS)
class UseAsTable(Request, frozen=True):
    """In the hosted lobby, make this computer the table, or a player again. Later ones too."""

    on: bool

    async def handle(self, caller: Owner) -> None:
        _hosted_lobby(caller).use_as_table(is_table=self.on)


@ROUTES.add("POST /app/phone-start", body=ALL_FIELDS)
class LetPhonesStart(Request, frozen=True):
    """Choose whether phones may start games while this computer is the table, from now on."""

    on: bool

    async def handle(self, caller: Owner) -> None:
        driver = await caller.node.driver()
        driver.group.let_phones_start(allows=self.on)
        driver.step()


class DoctorReply(msgspec.Struct, frozen=True):
    """What `bitcraps doctor` finds for a lobby.

    Attributes:
        findings: The result of each check.
        can_switch: True if internet play is off in this lobby and can be turned on.
        internet_notice: Which servers internet play uses or would use, or why it cannot be used.
    """

    findings: tuple[DiagnosticResult, ...]
    can_switch: bool
    internet_notice: Wording


@ROUTES.add("POST /app/doctor")
class CheckConnections(Request, frozen=True):
    """Look for reasons why nobody can connect to the hosted lobby. This can take several seconds.

    Relays and STUN servers are contacted only if the lobby has internet play.
    """

    async def handle(self, caller: Owner) -> DoctorReply:
        lobby, findings = _hosted_lobby(caller), []
        group = lobby.driver.group
        if public := await caller.page.shown.require_guests().check_public_url():
            findings.append(public)
        if addresses := [*map(parse_address, group.invite().addresses)]:
            guests = caller.feed.guest_address
            host, port = parse_address(guests) if guests else ("", 0)
            findings += await check_local_network(addresses, host, port)
        if (internet := group.internet) is not None:
            from node.network.server_checks import check_servers  # Slow to import.

            findings += await check_servers(internet.brokers, internet.stun_servers)
        try:
            notice = internet_notice(lobby.internet_offer(), is_host=True)
        except OperatorError as error:
            return DoctorReply(tuple(findings), False, as_sentence(str(error)))
        return DoctorReply(tuple(findings), group.internet is None, notice)


@ROUTES.add("POST /app/internet")
class SwitchToInternet(Request, frozen=True):
    """Turn on internet play in the lobby that this node hosts.

    Players in the lobby stay connected, and the invite then also lists the relay servers.
    """

    async def handle(self, caller: Owner) -> None:
        _hosted_lobby(caller).switch_to_internet()


@ROUTES.add("POST /app/site", body=ALL_FIELDS)
class SetSite(Request, frozen=True):
    """Set the https address from which this group's phones load the page. "" resets it."""

    site: str

    async def handle(self, caller: Owner) -> None:
        with invalid_input():
            InternetOptions(site=self.site).validated()
        (await caller.node.driver()).set_site(self.site)


@ROUTES.add("POST /app/phones", body=ALL_FIELDS)
class AllowPhones(Request, frozen=True):
    """Choose whether this computer also serves the phones of a member on the same network."""

    allows: bool

    async def handle(self, caller: Owner) -> None:
        (await caller.node.driver()).group.allow_phones(allows=self.allows)


@ROUTES.add("POST /app/quit")
class Quit(Request, frozen=True):
    """End the program and its practice bots. The player keeps their seat."""

    async def handle(self, caller: Owner) -> AppState:
        caller.page.quit()
        return caller.app.value


@ROUTES.add("GET /app/problem-report", media_type="application/octet-stream")
class GetProblemReport(Request, frozen=True):
    """Get a zip file for a bug report, with the recordings of the last play session.

    The players appear in it under pseudonyms.
    """

    async def handle(self, caller: Owner) -> Response:
        # Making a bundle replays the game. In this process, that would hold up the table.
        with trying_to("write the report"), TemporaryDirectory(prefix="bitcraps-") as directory:
            file, data_dir = Path(directory, "report.zip"), caller.node.data_dir
            if data_dir.current() is None:
                raise OperatorError("no game is recorded on this computer, so there is no report")
            command = (*OWN_COMMAND, "log", "bundle", file, data_dir.root.absolute())
            result = await trio.run_process(
                command, capture_stdout=True, capture_stderr=True, check=False
            )
            if result.returncode:
                log_failure(OperatorError(result.stderr.decode(errors="replace")))
                raise OperatorError("the report could not be made: the log file has the reason")
            return Response(200, await trio.Path(file).read_bytes())


@ROUTES.add("GET /app/log-file", media_type="text/plain")
class GetLogFile(Request, frozen=True):
    """Get the contents of the log file, whose path is `log_file` in the app's state.

    The page offers the file because file managers hide the folder that it is in.
    """

    async def handle(self, caller: Owner) -> Response:
        with trying_to("read the log file"):
            return Response(200, await trio.Path(caller.page.log_file).read_bytes())


@ROUTES.add("POST /app/new-player")
class ReplacePlayer(Request, frozen=True):
    """Go to Home as a new player with new keys, and move the old data to another folder.

    This is refused unless the app's state has a `copy_warning`.
    """

    async def handle(self, caller: Owner) -> None:
        await _home(caller).replace_player()


class GuestsReply(msgspec.Struct, frozen=True):
    """The `host:port` address that guests open in their browsers, and the invite's secret."""

    guest_address: str
    guest_invite: str


@ROUTES.add("POST /guests")
class HostGuests(Request, frozen=True):
    """Start the guest server, or close it and keep it from opening by itself for this group."""

    serves: bool = True

    async def handle(self, caller: Owner) -> GuestsReply:
        if self.serves:
            await caller.page.shown.require_guests().open()
        else:
            await control.ServePhones(serves=False).handle(caller)
        return GuestsReply(caller.feed.guest_address, caller.feed.guest_invite)


class PublicReply(msgspec.Struct, frozen=True):
    """What the owner needs to set a proxy up.

    Attributes:
        port: The guest server's port, at which the proxy must point, or 0 if it is closed.
        local_link: The link for computers and for phones on this network, or "" if it is closed.
        finding: Whether the public address works, or None without one.
    """

    port: int
    local_link: str
    finding: DiagnosticResult | None


@ROUTES.add("POST /guests/check")
class CheckPublicUrl(Request, frozen=True):
    """Try the public address, if there is one. This can take several seconds."""

    async def handle(self, caller: Owner) -> PublicReply:
        finding = await caller.page.shown.require_guests().check_public_url()
        invite = (await caller.node.driver()).group.invite()
        if not (address := caller.feed.guest_address):
            return PublicReply(0, "", finding)
        link = guest_link(address, invite.secret.hex(), format_invite(invite))
        return PublicReply(parse_address(address).port, link, finding)


@ROUTES.add("POST /guests/public", body=ALL_FIELDS)
class SetPublicUrl(Request, frozen=True):
    """Set the `https://NAME` at which a reverse proxy serves this group's phones. "" removes it."""

    url: str

    async def handle(self, caller: Owner) -> None:
        try:
            url = self.url.strip() and parse_public_url(self.url)
        except ValueError as error:
            raise OperatorError(str(error), ErrorCode.INVALID) from None
        await caller.page.shown.require_guests().set_public_url(url)


@ROUTES.add("POST /guests/network", body=ALL_FIELDS)
class ChooseGuestNetwork(Request, frozen=True):
    """Put the address of this network interface into the link and the QR code for phones."""

    interface: str

    async def handle(self, caller: Owner) -> None:
        caller.page.shown.require_guests().choose_network(self.interface)
