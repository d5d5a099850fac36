"""Why the autopilot gives a command."""

import enum


class AutoReason(enum.StrEnum):
    """The reason of an automatic command. The values are written to the log."""

    LOBBY_FULL = "all seats are taken"
    CONFIRMS = "this node agrees without asking"
    PHONES = "the phones want to play"
    REMOVAL = "the player has removed a validator that the table needs"
    GAME_DUE = "the server's next game is due"
    VOTES_LOST = "the data directory was copied or has lost votes"
    TOO_FEW_NODES = "too few nodes of the cluster are here"
    NODES_CHANGED = "other nodes of the cluster are here"
    CLUSTER_ELSEWHERE = "the cluster plays at another table"
