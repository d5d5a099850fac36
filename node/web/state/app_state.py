"""The state that tells the page which screen to show."""

from typing import Literal

import msgspec

from node.results.standings import PlayerStanding
from node.texts import Wording
from node.views.lobby import GroupPlace
from node.web.state.lobby import LobbyState, NearbyTable
from node.web.static_files import build_id


class EarlierGame(msgspec.Struct, frozen=True, kw_only=True):
    """A game in which this player has taken part.

    A game spans several tables if the players used Continue to move from a stopped one.

    Attributes:
        id: The id of its last table in hexadecimal, which also identifies the result.
        date_ms: When the game was last played, in milliseconds since the Unix epoch.
        players: The number of players.
        winners: The names of those who took first place, once the game is decided.
        net: The chips that this player has won, or lost if negative.
        can_resume: True if no counted or waiting result ends the game, this computer still has its
            table, and the table has not removed this player.
        has_result: True if a result is stored.
        has_unsettled_roll: True if a roll is pending. Deleting the game then needs `force`.
        has_older_rules: True if the game was played before an update that changed the rules.
        needs_game: The name and version of the game's package if that is not installed, or "".
        has_no_winner: True for a match that is over, but is unfinished or disputed.
    """

    id: str
    name: str
    date_ms: int
    players: int
    winners: tuple[str, ...]
    net: int
    can_resume: bool
    has_result: bool
    has_unsettled_roll: bool
    has_older_rules: bool = False
    needs_game: str = ""
    has_no_winner: bool = False


class HomeGroup(msgspec.Struct, frozen=True, kw_only=True):
    """A group that this player has played with.

    Attributes:
        id: The group id in hexadecimal.
        name: The name of its latest game.
        people: The standings of all of its games that count, the biggest winner first.
        me: The index of this player in `people`, or -1.
        games: The games that this player has attended and not deleted, newest first.
        results_waiting: The number of results that count only once this player confirms them.
        last_table: The id with which to return to a game that has just ended, or "". The other
            computers may still be on its results, even if none of them is on this network.
    """

    id: str
    name: str
    people: tuple[PlayerStanding, ...]
    me: int
    games: tuple[EarlierGame, ...]
    results_waiting: int
    last_table: str = ""


class AppState(msgspec.Struct, frozen=True, kw_only=True):
    """What the page shows. The defaults are for a server that shows a table and has no Home.

    Attributes:
        stage: The screen. `joining` covers every wait for a lobby or a table.
        build: The id of the page that this server serves. A page with another id reloads itself.
        has_home: True if the server is the app, and so can open other tables.
        has_quit: True once the player has pressed Quit. The server then stops.
        log_file: For the owner, the absolute path of the log file that errors are written to.
        nickname: The name that the player last used, or "".
        practice: True at a practice table, which is deleted afterwards.
        is_table: In the stage `table`, whether this computer is the table, and takes no seat.
        error: One sentence on why the app has returned to Home, or "".
        progress: One sentence on what the app is waiting for, or "".
        internet_notice: In the stage `joining`, which servers the invite names, or "".
        backs_up_phones: While this computer joins a host, whether it will also serve the phones on
            its network. None if there is nothing to choose.
        warnings: The node's warnings for its owner, as complete sentences. In the stage `table`,
            the page shows those of the `PageState` instead.
        copy_warning: The warning which says that another computer has the player's keys, or "".
        lobby: The lobby, in the stage `lobby`.
        bluetooth: Whether the player has turned Bluetooth on.
        bluetooth_notice: A notice that a Bluetooth table needs a Linux host and has a size limit,
            or "" if Bluetooth is off.
        bluetooth_problem: On Home, why Bluetooth does not work although it is on, or "".
        nearby: The tables on the local network and in Bluetooth range, in the stage `home`.
        nearby_problem: On Home, why the local network cannot be searched for tables, or "".
        groups: The player's groups, the last one played first, in the stage `home`.
        group_places: On Home, where each group is now that has a computer on the local network, in
            the order of `groups`. In the stages `joining` and `lobby`, the group's other place.
    """

    stage: Literal["home", "joining", "lobby", "table"] = "table"
    build: str = msgspec.field(default_factory=build_id)
    has_home: bool = False
    has_quit: bool = False
    log_file: str = ""
    nickname: str = ""
    practice: bool = False
    is_table: bool = False
    error: Wording = ""
    progress: Wording = ""
    internet_notice: Wording = ""
    backs_up_phones: bool | None = None
    warnings: tuple[Wording, ...] = ()
    copy_warning: Wording = ""
    lobby: LobbyState | None = None
    bluetooth: bool = False
    bluetooth_notice: Wording = ""
    bluetooth_problem: Wording = ""
    nearby: tuple[NearbyTable, ...] = ()
    nearby_problem: Wording = ""
    groups: tuple[HomeGroup, ...] = ()
    group_places: tuple[GroupPlace, ...] = ()
