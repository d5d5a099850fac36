"""The check of the rules that a node is asked to play by."""

from collections.abc import Callable, Iterable

import trio

from node.errors import OperatorError
from node.game.registry import missing_package_in, validate_offered_params
from node.group.presence import Presence
from node.texts import Text, Wording


def missing_next_game(presences: Iterable[Presence]) -> Wording:
    """Return a warning if a peer proposes a game whose package this node lacks, or else ""."""
    for presence in presences:
        proposed = [each.terms for each in presence.consent]
        for terms in (*proposed, *(lobby.terms for lobby in presence.hosted)):
            if missing := missing_package_in(terms.params):
                name = presence.sender.member.nickname
                return Text("game_proposed", {"name": name, "problem": missing})
    return ""


class RulesCheck:
    """Checks proposed rules one at a time, and remembers those that have passed.

    Attributes:
        sound: The encoded game parameters that have passed.
        progress: A status message while unusual house rules are being validated, otherwise "".
    """

    def __init__(self, checked: Iterable[bytes], on_progress: Callable[[], None]) -> None:
        """`checked` holds encoded game parameters that need no check."""
        self.progress: Wording = ""
        self.sound, self._on_progress = set(checked), on_progress
        self._checking = trio.Lock()

    def trust(self, params: bytes) -> None:
        """Accept encoded game parameters whose bets are those of parameters that have passed."""
        self.sound.add(params)

    async def require_sound(self, params: bytes) -> None:
        """Raise `OperatorError` if this node must reject the encoded game parameters `params`.

        They are rejected if they are invalid, or if a bet's house edge is out of bounds (see
        `validate_offered_params`). The check runs in a worker thread, because it can take seconds.
        """

        def show(text: Wording) -> None:
            self.progress = text
            self._on_progress()

        if missing := missing_package_in(params):
            raise OperatorError(missing)
        async with self._checking:
            if params not in self.sound:
                if problem := await trio.to_thread.run_sync(
                    validate_offered_params,
                    params,
                    lambda text: trio.from_thread.run_sync(show, text),
                ):
                    raise OperatorError(f"cannot play with these rules: {problem}")
                self.sound.add(params)
