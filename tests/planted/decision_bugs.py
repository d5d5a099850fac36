"""Planted bugs by which a node forgets, ignores or invents a decision of its player."""

from typing import Any

from msgspec.structs import replace

from netsim.runner.patcher import Patcher
from node.app import home
from node.group import open_group
from node.group.admission import policy
from node.group.admission.policy import Admission
from node.group.join_requests import JoinRequestHandler
from node.group.open_group import OpenGroup
from node.group.roles.removals import Removals
from node.group.roster import Roster, load_roster
from node.results.result_store import ResultStore
from node.results.standings import Decision
from node.storage.app_settings import update_app_settings
from tests.planted.declaration import bug

_ONE_HOST = """
tier = "node"
duration = "60s"
nodes.count = 1
table = {lobby = true, guests = [0], rules = ["hands=1", "betting_min_ms=1000", "join_rule=%d"]}
liveness = {within = "60s", restart = true}
fault = [
    {kind = "crash", at = "0s", every = "12s", on = "decisions", for = "200ms"},
    {kind = "gate-crasher", at = "5s", every = "12s"},
]
workload = {think = "3s", buttons = ["play-again", "continue", "offer"], whims = %s}
"""
_TWO_APART = """
tier = "node"
duration = "50s"
nodes.count = 2
liveness.restart = true
workload = {think = "3s", buttons = ["play-again", "continue", "offer"], whims = ["reject-result"]}
table.rules = ["betting_min_ms=1000"]
fault = [%s]
"""
_ONE_IDLES = """
    {kind = "partition", at = "1s", for = "1h"},
    {kind = "distraction", nodes = [0], at = "40s", for = "1h"},
"""
"""Node 1's branch grows much longer, so it would outrank the other even once it is abandoned."""
DECISION_SCENARIOS = {
    "host-removes": _ONE_HOST % (2, ["remove"]),
    "host-resets": _ONE_HOST % (2, ["reset-link", "lock"]),
    "host-approves": _ONE_HOST % (1, ["decline"]),
    "host-leaves": _ONE_HOST % (2, ["stop-serving", "quit"]),
    "missed-game": _TWO_APART
    % '{kind = "crash", nodes = [1], at = "5s", for = "60s"}, {kind = "end-game", at = "35s"}',
    "reunion": _TWO_APART % '{kind = "partition", at = "1s", for = "60s"}',
    "uneven-reunion": (_TWO_APART % _ONE_IDLES).replace('"50s"', '"90s"'),
}
"""Each is a corner of `party-swarm`, in which its bugs show within seconds."""


def _forget(patcher: Patcher, **fields: object) -> None:
    patcher.patch(open_group, "load_roster", lambda path: replace(load_roster(path), **fields))


@bug("removal-forgotten", rule="decision", scenario="host-removes", seeds=5)
def _removal_forgotten(patcher: Patcher) -> None:
    """A restart undoes all removals."""
    _forget(patcher, removed=())


@bug("removal-without-vote", rule="decision", scenario="host-removes", seeds=5)
def _removal_without_vote(patcher: Patcher) -> None:
    """A removed person stays at the table."""

    async def do_nothing(*_args: object) -> None:
        pass

    patcher.patch(Removals, "vote_out", do_nothing)


@bug("removed-not-barred", rule="decision", scenario="host-removes", seeds=5)
def _removed_not_barred(patcher: Patcher) -> None:
    """The next table does not bar a removed person."""
    patcher.patch(Roster, "removed_ids", property(lambda _self: ()))


@bug("removal-keeps-link", rule="decision", scenario="host-removes", seeds=5)
def _removal_keeps_link(patcher: Patcher) -> None:
    """A removed guest can come back with the old code and a new key."""
    note = OpenGroup.note_removals
    patcher.patch(
        OpenGroup, "note_removals", lambda self, ids: note(self, dict.fromkeys(ids, False))
    )


@bug("link-reset-forgotten", rule="decision", scenario="host-resets", seeds=5)
def _link_reset_forgotten(patcher: Patcher) -> None:
    """A restart brings the first link back."""
    _forget(patcher, invite_salt=b"")


@bug("old-code-works", rule="decision", scenario="host-resets", seeds=5)
def _old_code_works(patcher: Patcher) -> None:
    """A code that has been replaced still seats a phone."""
    patcher.patch(policy, "_is_phone_code", lambda _codes, secret: bool(secret))


@bug("code-ignored", rule="decision", scenario="host-resets", seeds=1)
def _code_ignored(patcher: Patcher) -> None:
    """A phone with the code needs an approval."""
    patcher.patch(policy, "_is_phone_code", lambda _codes, _secret: False)


@bug("seat-restored-unasked", rule="decision", scenario="host-resets", seeds=5)
def _seat_restored_unasked(patcher: Patcher) -> None:
    """The code is enough to take over another guest's seat."""
    patcher.patch(Admission, "approves_unasked", lambda _self, _facts, request: request.is_invited)


@bug("approval-forgotten", rule="decision", scenario="host-approves", seeds=3)
def _approval_forgotten(patcher: Patcher) -> None:
    """After a restart, friends must be approved again."""
    _forget(patcher, entries=())


@bug("decline-approves", rule="decision", scenario="host-approves", seeds=5)
def _decline_approves(patcher: Patcher) -> None:
    """Declining a request approves it."""
    decide = JoinRequestHandler.decide
    patcher.patch(
        JoinRequestHandler,
        "decide",
        lambda self, request, **_: decide(self, request, approves=True),
    )


@bug("phones-served-again", rule="decision", scenario="host-leaves", seeds=10)
def _phones_served_again(patcher: Patcher) -> None:
    """After a restart, a computer serves phones although its player has refused."""
    _forget(patcher, declines_phones=0)


@bug("game-not-resumed", rule="decision", scenario="host-leaves", seeds=3)
def _game_not_resumed(patcher: Patcher) -> None:
    """The app starts at Home although its player has not left."""

    def update(data_dir: Any, **changes: Any) -> None:
        update_app_settings(data_dir, **changes | {"is_playing": False})

    patcher.patch(home, "update_app_settings", update)


@bug("rejection-forgotten", rule="decision", scenario="missed-game", seeds=5)
def _rejection_forgotten(patcher: Patcher) -> None:
    """A restart undoes the decisions on results."""
    load = ResultStore.__init__

    def forget(self: ResultStore, *args: Any, **options: Any) -> None:
        load(self, *args, **options)
        for chain_id, held in self._tables.items():
            self._tables[chain_id] = type(held)(replace(e, decision=Decision.NONE) for e in held)

    patcher.patch(ResultStore, "__init__", forget)
