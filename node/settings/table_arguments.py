"""A table's settings as a command line gives them, on top of the defaults or of an earlier game."""

import msgspec
from msgspec.structs import replace

from node.errors import OperatorError
from node.game.params import GameParams, encode_params
from node.game.registry import OnProgress, rules_of_table, validate_edges, validate_params
from node.game.rules import GameRules
from node.settings.new_table import TableRequest, form_rules
from node.settings.table_rules import inherited_rules, parse_params


class TableArguments(msgspec.Struct, frozen=True, kw_only=True):
    """Unvalidated table options of `bitcraps host`; `rules` holds the `NAME=VALUE` strings."""

    game: str
    buy_in: int
    bank: int | None
    """The chips that the bank starts with, or None to derive that number from the buy-in."""
    rules: tuple[str, ...]
    given: frozenset[str] = frozenset()
    """Which of `game`, `buy_in`, `bank` and `preset` were on the command line."""

    def with_preset(self, preset_id: str) -> TableArguments:
        """Return these options on top of what the app's New table form sets for a preset.

        Raises `OperatorError` if the preset is unknown, or is for another game than a given one.
        """
        preset, values = form_rules(TableRequest("", preset=preset_id))
        if "game" in self.given and self.game != preset.game:
            raise OperatorError(f"--preset {preset.id} plays {preset.game}: leave out --game")
        named = {text.partition("=")[0] for text in self.rules}
        rules = (f"{name}={value}" for name, value in values.items() if name not in named)
        given = self.given | {"preset"}
        return replace(self, game=preset.game, rules=(*rules, *self.rules), given=given)

    def with_defaults(self, previous: GameParams) -> TableArguments:
        """Return these options, with everything that they do not set taken from an earlier game.

        The earlier house rules are not taken over if these options choose another kind of game.
        A preset takes nothing over.

        Raises:
            OperatorError: The earlier game's house rules are invalid.
        """
        if "preset" in self.given:
            return self
        old_rules = rules_of_table(previous)
        if isinstance(old_rules, str):
            raise OperatorError(f"house rules of the previous game: {old_rules}")
        game = self.game if "game" in self.given else old_rules.name
        inherited = inherited_rules(previous, old_rules, game, self.rules)
        return TableArguments(
            game=game,
            buy_in=self.buy_in if "buy_in" in self.given else previous.buy_in,
            bank=self.bank if "bank" in self.given else previous.bank,
            rules=(*inherited, *self.rules),
        )

    def changes(self, previous: GameParams) -> bool:
        """Return True if these options would change any of `previous`, a table's parameters.

        Raises `OperatorError` if an option is invalid.
        """
        unchanged = replace(self, rules=(), given=frozenset())
        return (
            self.with_defaults(previous).parse()[0] != unchanged.with_defaults(previous).parse()[0]
        )

    def encode(self, players: int) -> bytes:
        """Return the encoded `GameParams` for a table with this number of players.

        Raises:
            OperatorError: An option is invalid. The message names it.
        """
        params, _ = self.parse()
        if problem := validate_params(params, players):
            raise OperatorError(problem)
        return encode_params(params)

    def check_sound(self, on_progress: OnProgress) -> None:
        """Raise `OperatorError` if any bet favors the player or has an excessive house edge.

        Custom rules, or a rake, need an exact check that takes seconds. `on_progress` is called
        with a message before that check, and with "" after it.
        """
        params, rules = self.parse()
        if error := validate_edges(params, rules, on_progress):
            raise OperatorError(f"house rules: {error}")

    def parse(self) -> tuple[GameParams, GameRules]:
        """Return the table parameters and the game's rules. Raises `OperatorError`."""
        return parse_params(self.game, self.rules, buy_in=self.buy_in, bank=self.bank)
