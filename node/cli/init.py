"""`bitcraps init`: create a data directory with an identity key and settings."""

import click

from node.cli.options import ask_new_passphrase, data_option, input_validation
from node.storage.config import (
    DEFAULT_LISTEN,
    DataDir,
    parse_config,
    read_config,
    require_unused,
    write_config,
)
from node.storage.keystore import create_keys


@click.command()
@data_option
@click.option("--nickname", required=True, help="Your name at the table, 1 to 24 characters.")
@click.option(
    "--listen",
    default=DEFAULT_LISTEN,
    show_default=True,
    metavar="HOST:PORT",
    help="Address to listen on. Port 0 picks a free port.",
)
@click.option(
    "--passphrase",
    "encrypted",
    is_flag=True,
    help="Encrypt your keys with a passphrase, typed at a prompt or set in BITCRAPS_PASSPHRASE.",
)
def init(data_dir: DataDir, nickname: str, listen: str, encrypted: bool) -> None:
    """Create your player: a data directory with keys and settings.

    Only your user account can read the key file (mode 0600).
    """
    with input_validation():
        parse_config({"nickname": nickname, "listen": listen})
        require_unused(data_dir, ignore=data_dir.config)
        if data_dir.config.exists():
            read_config(data_dir)  # Replace only settings, not another file with that name.
        passphrase = ask_new_passphrase() if encrypted else ""
    # Write the key last: `init` can be repeated as long as no key exists.
    write_config(data_dir, nickname, listen)
    keys = create_keys(data_dir.identity, passphrase)
    key_prefix = keys.identity.public_key.hex()[:16]
    click.echo(f'Created player "{nickname}" in {data_dir.root} (key {key_prefix}).')
