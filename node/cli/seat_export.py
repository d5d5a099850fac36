"""`bitcraps export` and `import`: move a seat to another computer."""

from pathlib import Path

import click

from node.cli.options import command_text, data_option
from node.offline.seat_export import export_seat, import_seat
from node.storage.config import DataDir

_file_argument = click.argument("file", type=click.Path(path_type=Path, dir_okay=False))


@click.command("export")
@data_option
@_file_argument
def export(data_dir: DataDir, file: Path) -> None:
    """Save your seat to FILE, to continue on another computer.

    Stop the node first. This data directory cannot play afterwards. FILE contains all your
    tables and results, and your keys: anyone with a copy can play as you.
    """
    export_seat(data_dir, file)
    click.echo(
        f"Exported your seat to {file}. Move it to the other computer and run `bitcraps import`."
    )


@click.command("import")
@data_option
@_file_argument
def import_(data_dir: DataDir, file: Path) -> None:
    """Restore a seat from an exported FILE, then delete FILE."""
    import_seat(data_dir, file)
    click.echo(f"Imported your seat. Run {command_text(data_dir, 'play')} to continue.")
