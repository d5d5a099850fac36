"""`bitcraps site`: write the guest page as a static site."""

from pathlib import Path

import click

from node.cli.options import input_validation
from node.web.site.export import write_site


@click.command()
@click.argument("directory", metavar="DIR", type=click.Path(path_type=Path, file_okay=False))
def site(directory: Path) -> None:
    """Write the page for phones to DIR, to publish over https.

    Upload DIR to any static web host, and pass its address as --site. Phones can then join your
    internet tables from anywhere. The page goes into one new folder, and no file is overwritten.
    """
    with input_validation():
        folder = write_site(directory)
    click.echo(f"Wrote {folder}. Publish {directory} over https, and pass its address as --site.")
