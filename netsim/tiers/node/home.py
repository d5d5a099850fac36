"""The button that leads a player without a table to the group: on Home, or in another lobby."""

from netsim.checkers.consent import person_of
from netsim.tiers.node.places import Place
from node.app import requests as app
from node.control import requests as control
from node.web.state.app_state import AppState


def way_back(screen: AppState, nickname: str) -> app.JoinTable | control.JoinGroup | None:
    """Return the request of that button, unless the screen has none or it would open a lobby."""
    if not screen.group_places:
        return None
    shown = screen.group_places[0].id
    is_home = screen.stage == "home"
    return app.JoinTable(nickname, nearby=shown) if is_home else control.JoinGroup(shown)


def leads_to(screen: AppState, place: Place) -> bool:
    """Return True if that button names a computer at `place`, and says what is there."""
    return any(
        (shown.group, shown.kind == "lobby") == (place.group, place.table is None)
        and person_of(shown.host) in (each.name for each in place.contacts)
        for shown in screen.group_places[:1]
    )
