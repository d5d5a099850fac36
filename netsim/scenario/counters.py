"""The coverage counters, which count what happened during a run."""

from collections.abc import Callable, Mapping

from netsim.scenario.buttons import BUTTONS, counter_of

COUNTERS: Mapping[str, str] = {
    "bets_settled": "Bets that a roll decided.",
    "rolls": "Settled rolls.",
    "points_made": "Rolls on which the shooter made the point.",
    "seven_outs": "Rolls on which the shooter sevened out.",
    "refusals": "Operations that the table refused.",
    "operations_skipped": "Scripted operations whose node was down, paused or faulty.",
    "view_changes": "Certificates that skip a view, counted at each node that stores one.",
    "crashes": "Times that a host lost power or its node was killed.",
    "restarts": "Times that a node started again.",
    "interrupted_steps": "Crashes at a write in the middle of a step (node tier).",
    "snapshots": "Snapshots that honest nodes stored. A restart skips the blocks before them.",
    "state_syncs": "Snapshots that honest nodes downloaded completely.",
    "prunings": "Final blocks after which a store deletes old votes (node tier).",
    "partitions": "Partitions that began.",
    "epochs": "Epochs that began after the first, as they do when the validators change.",
    "evidence": "Finalized blocks that contain evidence of an offence.",
    "dealings": "Batches of dice secrets that were dealt and included in a block.",
    "reveals_requested": "Requests for missing shares of a roll.",
    "blocks_fetched": "Requests for missing blocks.",
    "joins": "New members whose admission was requested.",
    "guests": "Guests who had at least one action finalized.",
    "guest_bets": "Bets of guests that the table accepted.",
    "guest_rolls": "Rolls that a guest called as the shooter.",
    "guest_outages": "Turns that guests missed because their host was down, paused or faulty.",
    "screens_checked": "States of a phone or of an owner's page that were checked.",
    "forecasts_checked": "Checked screens that said what the next roll would win or lose.",
    "finales_checked": "Checked screens that said who would win the match with the next roll.",
    "bets_to_win_checked": "Checked screens that offered a player the bet to win the match.",
    "questions_checked": "Checked screens that listed unapproved computers.",
    "homes_checked": "Standings of a group on the Home screen that were checked.",
    "reports_checked": "Reports that a screen fetched at a finale or a podium, and were checked.",
    "offers_checked": "Absent members who were offered their group's lobby or table after healing.",
    "distant_links_checked": "Looks at a table whose validator was elsewhere, but linked.",
    "departures": "Members who left.",
    "records_lost": "Stored records that disk faults destroyed.",
    "disk_errors": "Faults of kind `full` that began.",
    "equivocations": "Conflicting votes that faulty nodes sent, whether detected or not.",
    "pauses": "Times that a node's process was suspended.",
    "resets": "Connections that were reset.",
    "long_waits": "Waits of a second or more for an action or a roll (node tier).",
    "corruptions": "Messages in which the network flipped a bit, in the process tier.",
    "wipes": "Data directories that were erased, in the process tier.",
    "forks": "Tables whose chain more than f Byzantine validators forked.",
    "offenders_identified": "Validators that the evidence of a fork identified.",
    "required_convictions": "Offenders whose conviction was required and took place.",
    "convicted_for_votes": "Offenders whose first provable offence was conflicting votes.",
    "convicted_for_dealings": "Offenders whose first provable offence was two dealings.",
    "convicted_for_shares": "Offenders whose first provable offence was a false share.",
    "convicted_for_false_dealings": "Dealers who were convicted of inconsistent shares.",
    "stalls": "Tables that more than f Byzantine validators stalled.",
    "no_quorum": "Tables that restores or a smaller validator set left without votes or shares.",
    "held_ms": "Milliseconds for which `hold` paused the schedule of the faults.",
    "cheats": "Faults that the `scripted` cheaters began to commit.",
    "takeovers": "Runs that ended because honest validators left a quorum to `scripted` cheaters.",
    "false_states": "Nodes that halted at a false state of a `former-house`.",
    "recoveries": "Times that the recovery bound applied to a node again after an outage.",
    "quarantines": "Damaged stores that were moved aside after a `misdirected-write`.",
    "mtu_drops": "Frames that a `black-hole` dropped.",
    "skewed_messages": "Messages that a `version` fault changed or added.",
    "hole_punches": "Pairs of nodes that are connected by NAT hole punching at the end.",
    "flood_responses": "Responses to the requests of a `follower-flood`.",
    "flood_actions": "Actions that the attacker of a `phone-flood` gave to a node.",
    "backlogs_discarded": "Stream links that a node closed because a throttled peer kept sending.",
    "rebuys": "Rebuys that the table accepted.",
    "table_pauses": "Times that a player paused the table.",
    "locks": "Times that a player locked the table.",
    "returns": "Members who came back after leaving.",
    "removals": "Members who were removed.",
    "endings": "Tables that ended.",
    "finales": "Tables at which the next roll could have ended the match (node tier).",
    "podiums": "Matches that were played to their end (node tier).",
    "pipelines": "Blocks that a node stored before it knew their parent as final (node tier).",
    "closed_lids": "Times that a computer went to sleep.",
    "games_slept_through": "Games that ended during a `long-sleep` that lasted to its last game.",
    "lost_computers": "Computers that left permanently.",
    "lost_guests": "Guests who left permanently.",
    "abandonments": "Times that an unattended server proposed to end an abandoned game.",
    "phone_outages": "Times that a phone lost its Wi-Fi.",
    "phone_reloads": "Times that a guest closed the page to open it again.",
    "seats_restored": "Seats that a phone took over with a new key.",
    "seats_restored_with_bets": "Restored seats that had open bets.",
    "tables": "Tables that nodes opened, including the first (node tier).",
    "moves": "Tables that continue a game (node tier).",
    "moves_from_notarized": "Moves from a block that no node had finalized.",
    "moves_settling_rolls": "Moves that settled a roll from the known shares.",
    "moves_carrying_rolls": "Moves that left a closed roll to the new table.",
    "discarded_branches": "Times that a node gave up final blocks to join another branch.",
    "gate_crashers": "Strangers who asked for a seat.",
    "accomplices_seated": "Computers of a cheater that got a seat.",
    "bets_withheld": "Bets that a node refused because of a computer that was not approved.",
    "decisions": "Clicks whose effect must outlast a restart (node tier).",
    "failovers": "Finalized actions that a phone sent to another computer than its own host.",
    "provisional_stacks": "Times that stacks with a pending roll were compared with settled ones.",
    "relay_messages": "Messages that nodes published to relays.",
    "relay_drops": "Copies of messages that a `degraded-relay` dropped.",
    "relay_corruptions": "Copies of messages that a `degraded-relay` corrupted.",
    "relay_rate_drops": "Messages that relays dropped because of their rate limit.",
    "relay_disconnects": "Connections that relays closed or silenced.",
    **{counter_of(button): f"Clicks on the button `{button}`." for button in BUTTONS},
}
"""The description of each built-in counter. A scenario can require it in `expect.counters`."""


class EventCounter:
    """A plug-in's own coverage counter. Assign it to a global variable, which gives it its name.

    Attributes:
        count: The number of events so far. None until the plug-in has been loaded.
        on_add: Set by the simulator, to start the faults that wait for these events.
    """

    count: int | None = None
    on_add: Callable[[int], None] | None = None

    def add(self, count: int = 1) -> None:
        """Count events. A bool counts as 1 or 0.

        Raises:
            ValueError: The count is not a whole number of at least 0, or the counter has no name.
        """
        if self.count is None:
            raise ValueError("an EventCounter must be a global variable, and counts only in a run")
        if type(count) not in {int, bool} or count < 0:
            raise ValueError(f"cannot count {count!r:.80} events; pass a whole number from 0")
        self.count += count
        if self.on_add is not None:
            self.on_add(count)


def never_reached(counters: Mapping[str, int]) -> list[str]:
    """Return the sorted names of the plug-ins' counters that are zero in a run or a sweep."""
    return sorted(name for name, count in counters.items() if not count and name not in COUNTERS)


def unused_classes(counters: Mapping[str, int]) -> list[str]:
    """Return the classes of the plug-ins that a run or a sweep did not use.

    The uses of each class are a counter with a name such as `strategy two-votes`. No other counter
    has a space in its name.
    """
    return [name for name in never_reached(counters) if " " in name]
