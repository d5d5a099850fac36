"""The buttons that the people of the node tier press. Each has a counter and an event."""

from collections.abc import Mapping

USUAL_BUTTONS: Mapping[str, str] = {
    "new-table": "Open a lobby.",
    "join": "Open a friend's link.",
    "ready": "Agree to play in another host's lobby.",
    "start": "Press Start now, as the host of a lobby.",
    "start-by-phone": "Tap Start now on the first phone, at a computer that is the table.",
    "again": "Tap Again on a phone, on the podium of such a computer.",
    "approve": "Let an applicant in.",
    "approve-computers": "Approve the computers at the table, so that the node takes bets again.",
    "allow-phones": "Start to serve phones.",
    "resume": "Return from Home to an unfinished game.",
    "back-to-group": "Go to the group, by Home's large button or from a second lobby.",
    "sit": "Take a seat.",
    "bet": "Place a bet.",
    "take-down": "Take a bet down.",
    "call": "Call a bet on or off.",
    "done-betting": "Tell the shooter not to wait.",
    "roll": "Roll the dice.",
    "unpause": "Resume a paused table.",
    "unlock": "Admit new players again.",
    "play-again": "Agree to a next game after one has ended.",
    "keep-stacks": "Propose a next game with the same stacks. It also counts as `play-again`.",
    "continue": "Agree to continue a stalled game at a new table.",
    "start-without": "Leave somebody out of the next table.",
    "offer": "Accept the offer to rejoin the others.",
    "join-branch": "Accept an offer that discards rolls. It also counts as `offer`.",
    "accept-result": "Accept an offer of a game that is over. It also counts as `offer`.",
    "reconsider": "Bring a declined offer back.",
    "give-up-roll": "End a game without a winner, because a closed roll is held.",
    "confirm-result": "Let a peer's result count.",
}
"""What people press in order to play."""

WHIMS: Mapping[str, str] = {
    "join-nearby": "Ask for a seat at a nearby table, without its link.",
    "use-as-table": "Make the host's computer the table, which takes no seat.",
    "phone-start": "Forbid or allow that phones start a game.",
    "leave-lobby": "Go back to Home before the game starts.",
    "cancel": "Withdraw the agreement to a table.",
    "hurry": "Press Continue before the screen suggests it, or wait for nobody to agree.",
    "decline": "Turn an applicant away, who then asks again.",
    "decline-offer": "Decline to rejoin the others.",
    "stop-serving": "Refuse to serve phones.",
    "reset-link": "Replace the link and the QR code.",
    "several-bets": "Place two bets with one tap.",
    "reduce": "Take a part of a bet down.",
    "stay-ready": "Ask never to be waited for, or undo that.",
    "pass-dice": "Pass the dice.",
    "sit-out": "Give up the seat, and watch for a while.",
    "rebuy": "Top up to the buy-in.",
    "pause": "Pause the table.",
    "lock": "Stop admitting new players.",
    "end-game": "Vote to end the game. The others agree.",
    "remove": "Remove a person, who then tries to come back. The others agree.",
    "let-back": "Undo a removal. The others agree.",
    "leave": "Leave the table, and come back later.",
    "quit": "Quit the app, and start it again.",
    "delete-game": "Delete the files of a finished game.",
    "reject-result": "Keep a peer's result out of the standings.",
    "browse": "Open the players, a bet's odds, a roll's proof or the standings.",
    "rename": "Type a new name at Home, for the next table that the player opens or joins.",
    "home": "Press Home on the results, and come back later.",
    "quit-lobby": "Quit the app in a lobby, and start it again.",
    "next-game": "Open the group's next game on Home, wherever the others are.",
}
"""What people may also press although nothing calls for it."""

BUTTONS = {**USUAL_BUTTONS, **WHIMS}


def counter_of(button: str) -> str:
    """Return the name of the coverage counter and of the event for a click on `button`."""
    return f"{button.replace('-', '_')}_clicks"


CLICKS = tuple(map(counter_of, BUTTONS))
