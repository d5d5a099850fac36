"""Checks that a phone gets nothing that only a node's owner may see."""

from collections.abc import Iterable

from netsim.checkers.screens.compare import Json, require

_PRIVATE_IN_PAGE = (
    "guest_networks", "guest_invite", "site_link", "internet_notice", "warnings", "copy_warning",
)  # fmt: skip
_PRIVATE_IN_VIEW = "pending", "offer", "offer_text", "removed_names", "addresses", "asks_for_hall"
_PUBLIC_IN_APP = "stage", "build", "lobby"
_PUBLIC_IN_LOBBY = (
    "table", "group", "chain", "host", "is_table", "terms", "hands", "hall", "game", "players",
    "count", "computers", "tolerated", "has_network", "agreement", "phone_start",
)  # fmt: skip


def _check_empty(shown: Json, names: Iterable[str]) -> None:
    leaked = [name for name in names if shown.get(name)]
    require(not leaked, f"{leaked}, which only the owner of the node may see")


def check_guests_page(state: Json, key: str) -> None:
    """Check the table on the phone with this identity key. Raises `InvariantViolationError`."""
    view = state["view"]
    _check_empty(state, _PRIVATE_IN_PAGE)
    _check_empty(view, _PRIVATE_IN_VIEW)
    _check_empty(view["next_game"], ("notes", "phones"))
    for request in view["join_requests"]:
        require(request["key"] == key, f"the join request of {request['name']}")
        _check_empty(request, ("note",))


def check_guests_app(state: Json) -> None:
    """Check the app's state on a phone. Raises `InvariantViolationError`."""
    _check_empty(state, sorted(state.keys() - _PUBLIC_IN_APP))
    if lobby := state["lobby"]:
        _check_empty(lobby, sorted(lobby.keys() - _PUBLIC_IN_LOBBY))
        _check_empty(lobby["agreement"], lobby["agreement"])
        for player in lobby["players"]:
            _check_empty(player, ("request", "note"))


def check_guests_report(report: Json) -> None:
    """Check a game's report on a phone. Raises `InvariantViolationError`."""
    _check_empty(report, ("owner",))
    _check_empty(report["standings"], ("results", "groups", "damaged", "new_devices"))
