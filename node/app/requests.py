"""The requests of the owner's page that open and close tables, and let players in."""

from dataclasses import dataclass

import msgspec

from node.app.home import Home
from node.app.page import Owner
from node.control import requests as control
from node.control.api import ALL_FIELDS, Request, Routes
from node.errors import OperatorError
from node.settings.new_table import TableForm, TableRequest
from node.web import requests as web
from node.web.app_state import AppState

ROUTES = Routes([*control.ROUTES, *web.ROUTES])
"""All routes of the web servers."""


def _home(caller: Owner) -> Home:
    if not isinstance(caller.page, Home):
        raise OperatorError("a terminal command runs this node: stop it, and start `bitcraps`")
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


@ROUTES.add("POST /app/join", body=ALL_FIELDS)
class JoinTable(Request, frozen=True):
    """Join the lobby or running table in a pasted `link`, or else the nearby one with this id."""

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
    """Open a table with bots, and play there under `nickname` or else as "you"."""

    nickname: str = ""

    async def handle(self, caller: Owner) -> AppState:
        _home(caller).practice(self.nickname)
        return caller.app.value


@ROUTES.add("POST /app/resume", body=ALL_FIELDS)
class ResumeGame(Request, frozen=True):
    """Return to the unfinished game with this id."""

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
    """Delete a group's games, results and labels. With an unsettled roll, this needs `force`."""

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


@dataclass(frozen=True, slots=True)
class GuestsReply:
    """The `host:port` address that guests open in their browsers, and the invite's secret."""

    guest_address: str
    guest_invite: str


@ROUTES.add("POST /guests")
class HostGuests(Request, frozen=True):
    """Start the guest server if necessary, and set its number of seats if one is given.

    0 seats close the server, and keep it from opening by itself for this group.
    """

    seats: control.GuestSeats | msgspec.UnsetType = msgspec.UNSET

    async def handle(self, caller: Owner) -> GuestsReply:
        if self.seats == 0:
            await control.SetGuestSeats(0).handle(caller)
        else:
            await caller.page.shown.require_guests().open(self.seats or None)
        return GuestsReply(caller.feed.guest_address, caller.feed.guest_invite)
