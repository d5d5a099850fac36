"""`bitcraps export` and `import`: a seat moves to another computer."""

from pathlib import Path

import click

from node.cli.options import data_option
from node.storage.config import DataDir
from node.storage.seat_export import export_seat, import_seat

_file = click.argument("file", type=click.Path(path_type=Path, dir_okay=False))


@click.command("export")
@data_option
@_file
def export(folder: DataDir, file: Path) -> None:
    """Pack your seat into FILE, to play on with another computer.

    Stop the node first. This folder plays no more afterwards. FILE holds your keys: who has it is you.
    """
    export_seat(folder, file)
    click.echo(
        f"{file} is your seat now: take it to the other computer, and there `bitcraps import`"
    )


@click.command("import")
@data_option
@_file
def import_(folder: DataDir, file: Path) -> None:
    """Take in the seat that `export` has packed, and remove FILE."""
    name = import_seat(folder, file)
    click.echo(f"your seat at {name} is here: `bitcraps play` goes on")
