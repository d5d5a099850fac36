"""The value of `--game`, which may name an installed package's game."""

from typing import override

import click
from click.shell_completion import CompletionItem

from node.game.registry import BUILT_IN, all_games, find_game, package_problems


class GameName(click.ParamType[str]):
    """The name of a game that this program can play. Packages are imported only on use."""

    name = "game"

    @override
    def get_metavar(self, param: click.Parameter, ctx: click.Context) -> str:
        return f"[{'|'.join(BUILT_IN)}|NAME]"

    @override
    def convert(self, value: str, param: click.Parameter | None, ctx: click.Context | None) -> str:
        if isinstance(problem := find_game(value), str):
            self.fail(problem, param, ctx)
        return value

    @override
    def shell_complete(
        self, ctx: click.Context, param: click.Parameter, incomplete: str
    ) -> list[CompletionItem]:
        names = (game.name for game in all_games())
        return [CompletionItem(name) for name in names if name.startswith(incomplete)]


def warn_of_packages(ctx: click.Context, _param: click.Parameter, game: str | None) -> str | None:
    """Print a warning for each installed game that cannot be used, and return `game`."""
    for problem in () if ctx.resilient_parsing else package_problems():
        click.echo(f"Warning: {problem}.", err=True)
    return game
