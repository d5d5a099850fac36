"""A running game whose host plays through the API, so that only the phones need a browser."""

from collections.abc import Callable

import pytest

from tests.node.processes import UNTIMED_RULES
from tests.node.web.apps import App, roll_once
from tests.node.web.conftest import Party, start_guest_server


class Game:
    """A table whose only computer is Anna's app. It offers every bet."""

    def __init__(self, anna: App) -> None:
        self.anna = anna
        self.link = str(anna.open_lobby(rules=UNTIMED_RULES | {"closed": ""})["lobby"]["link"])
        anna.start_game()
        self.party = Party(anna.link, start_guest_server(anna.link))

    def roll(self) -> None:
        """Let Anna roll. She is the shooter as long as no phone makes a line bet."""
        roll_once({self.anna: {"field": 5}})


@pytest.fixture
def game(start_app: Callable[[str], App]) -> Game:
    return Game(start_app("Anna"))
