"""English wording for the terminal and the logs."""

from collections.abc import Sequence


def name_at(names: Sequence[str], slot: int | None) -> str:
    """Return the nickname at `slot`, or "a new player" if it is not known.

    A node can receive messages from a member before it knows their name.
    """
    return names[slot] if slot is not None and slot < len(names) else "a new player"


def plural(count: int, noun: str) -> str:
    """Return a count with a noun whose plural adds an "s", such as `1 roll` or `1,200 rolls`."""
    return f"{count:,} {noun}{'' if count == 1 else 's'}"


def signed(chips: int) -> str:
    """Return a net result, such as `+1,200`, `-5` or `0`."""
    return f"{chips:+,}" if chips else "0"


def fault_tolerance_text(members: int, tolerated: int, validators: int | None = None) -> str:
    """Return a sentence on how many players can go offline without pausing play (PROTOCOL 5).

    Args:
        members: The number of players at the table.
        tolerated: The number of validators that may be offline.
        validators: The number of members who vote; by default, all of them.
    """
    if validators is not None and validators != members:
        if validators == 1:
            return "Only one player votes: the game pauses if that player goes offline."
        voters = f"{validators} of {members} players vote"
        if tolerated == 0:
            return f"{voters}: the game pauses if any of them goes offline."
        return f"{voters}: the game continues with up to {tolerated} of them offline."
    if members == 1:
        return "Yours is the only computer at this table, so the game never waits for another."
    if tolerated == 0:
        return f"With {members} players, the game pauses if anyone goes offline."
    count = plural(tolerated, "player")
    return f"The game continues with up to {count} offline."


def as_sentence(clause: str) -> str:
    """Capitalize a clause and end it with a period."""
    return f"{clause[:1].upper()}{clause[1:]}."


def roll_text(dice: Sequence[int], outcome_name: str) -> str:
    """Return a roll as `3 4`, `red 16` or `3 4 (seven)`. Only a package names its outcomes."""
    faces = " ".join(map(str, dice))
    if len(dice) == 1 and outcome_name:
        return outcome_name
    return f"{faces} ({outcome_name})" if outcome_name else faces
