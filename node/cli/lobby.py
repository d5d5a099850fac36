"""`bitcraps host` and `bitcraps join`: from an invite to a table, and back to it later.

Both go on as a node of the table when its seats are taken. In a folder that holds the table already
the same command skips the lobby: that is how a player comes back.
"""

import math
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import click
import trio

from consensus.protocol.validators import faults_tolerated
from node.cli.bluetooth import by_bluetooth
from node.cli.lifecycle import run_until_ended
from node.cli.options import (
    checking_input,
    code_option,
    data_option,
    discover_tables,
    print_invite,
    read_invite,
    unlock,
)
from node.cli.play import ReadLine, SeatOptions, check_style, keyboard, run_seat, seat_options
from node.cli.table_options import TermOptions, house_rules, terms_options, validate_terms
from node.client.terminal import absence_text
from node.errors import OperatorError
from node.network.address_book import AddressBook, load_book
from node.network.invite import LOBBY_INVITE, TABLE_INVITE, Invite, format_invite
from node.network.join import Admitted, ask_to_join, join as join_lobby
from node.network.lobby import host as host_lobby
from node.network.lobby_messages import AwaitingApproval, LobbyView
from node.network.mesh import ByBluetooth
from node.network.upnp import add_port_mapping, unreachable_warning
from node.replica.genesis import lobby_id_of
from node.replica.names import typed_name, validate_name
from node.runtime.runtime import wall_clock_ms
from node.runtime.startup import begin_table
from node.storage.config import (
    Config,
    DataDir,
    held_port,
    parse_listen,
    parse_public,
    reachable,
    read_config,
)
from node.storage.files import lock_data_dir, posting
from node.storage.keystore import Keys
from node.storage.table_file import Table, load_table
from transport.base import Address

ROUTER_SECONDS = 2.5
"""How long a table waits to open for a home router that may let others in."""


def listen_options(command: Callable[..., object]) -> Callable[..., object]:
    """Add `--listen` and `--public`, which override the folder's settings."""
    command = click.option(
        "--listen", metavar="HOST:PORT", help="Where to listen, instead of the folder's setting."
    )(command)
    return click.option(
        "--public",
        multiple=True,
        metavar="HOST",
        help="A host under which others reach this node; may be given 8 times.",
    )(command)


@click.command()
@data_option
@click.option("--name", required=True, help="The table's name: 1 to 24 characters.")
@click.option("--seats", required=True, type=click.IntRange(1, 16), help="Players, you included.")
@click.option(
    "--voters", type=click.IntRange(1, 16), metavar="M",
    help="How many vote, those who come first; the others only play. Usually all.",
)  # fmt: skip
@code_option
@terms_options
@listen_options
@seat_options
def host(  # noqa: PLR0917  (click passes all by name)
    folder: DataDir,
    name: str,
    seats: int,
    voters: int | None,
    qr: bool,
    terms: TermOptions,
    listen: str | None,
    public: tuple[str, ...],
    seat: SeatOptions,
) -> int | None:
    """Open a table and play: prints an invite for the others.

    It starts when all seats are taken. The invite goes to standard output, alone on its line. From
    the start of the table on no node is special, the host's neither. On a folder that holds this
    table already, the node comes back to it.
    """
    name = typed_name(name)
    with checking_input():
        if problem := validate_name("table name", name):
            raise OperatorError(problem)
        if voters is not None and voters > seats:
            raise OperatorError(f"--voters {voters} of --seats {seats}: at most all of them vote")
        params = terms.encoded(seats)
        check_style(house_rules(terms.game, terms.house), seat.bot)
        config = _overridden(read_config(folder), listen, public)
        table = _saved_table(folder)
        if table is None:
            terms.check_sound()
        else:
            _check_same_terms(folder, table, name, seats, params)
            if voters is not None and len(table.descriptor.validators) != voters:
                raise OperatorError(
                    f"{folder.root} holds the table {name!r} already, "
                    f"with {len(table.descriptor.validators)} voters and not {voters}"
                )
        keys = unlock(folder)

    async def play(read: ReadLine | None = None) -> int:
        at = table
        if at is None:
            with held_port(config.listen) as held:
                address = held
            hosts = await _hosts_of(address, config.public, seats)
            with _begun_here(folder) as post:
                announcer = _Announcer(post, qr=qr, admits_all=seat.admit_all and not seat.bot)
                async with by_bluetooth(keys, wanted=seat.bluetooth) as bluetooth:
                    at = await host_lobby(
                        keys, config.nickname, name, params, seats, address,
                        on_change=announcer.show, save=partial(begin_table, folder),
                        public_hosts=hosts, voters=voters, bluetooth=bluetooth,
                        next_let_in=announcer.who_lets_in(read),
                    )  # fmt: skip
            _say_absence(at)
        return await run_seat(folder, at, keys, config, seat, read=read)

    async def play_and_type() -> int:
        async with keyboard() as read:
            return await play(read)
        raise AssertionError("the keyboard hides no error")

    is_typed = sys.stdin.isatty() and not (seat.leash or seat.bot)
    return run_until_ended(play_and_type if is_typed else play, leash=seat.leash)


@click.command()
@data_option
@click.argument("invite", nargs=-1)
@listen_options
@seat_options
def join(
    folder: DataDir,
    invite: tuple[str, ...],
    listen: str | None,
    public: tuple[str, ...],
    seat: SeatOptions,
) -> int | None:
    """Take a seat with an INVITE, wait for the others, then play.

    Without INVITE it lists the tables on the same network, and with --bluetooth those in the same room.
    Their players decide whether you may join, and a terminal asks for one of them or for an invite. `-`
    reads it from standard input, as others on this computer can see the words of a command. Words around
    it do no harm. It may be to a table that plays already: then its voters decide.

    On a folder that holds a table already, the node comes back to it and asks no lobby; an INVITE
    then only tells it where that member is by now.
    """
    with checking_input():
        config = _overridden(read_config(folder), listen, public)
        table = _saved_table(folder)
        named = invite not in {(), ("-",)}
        is_asked = not invite and table is None
        near = discover_tables(config.listen, bluetooth=seat.bluetooth) if is_asked else ()
        parsed = read_invite(invite, near) if named or table is None else None
        if parsed is not None:
            _check_usable(folder, table, parsed)
        keys = unlock(folder)

    async def play() -> int:
        at = table
        if at is None:
            assert parsed is not None, "without a table there is an invite"
            with _begun_here(folder) as post, held_port(config.listen) as address:
                places = reachable(address, config.public)
                async with by_bluetooth(keys, wanted=seat.bluetooth) as bluetooth:
                    if parsed.version == TABLE_INVITE:
                        at = await _ask_to_join(
                            folder, keys, config.nickname, parsed, places, bluetooth, post
                        )
                    else:
                        at = await join_lobby(
                            keys, config.nickname, format_invite(parsed), places,
                            on_change=_Announcer(post).show, save=partial(begin_table, folder),
                            validate_params=validate_terms, bluetooth=bluetooth,
                        )  # fmt: skip
                        _say_absence(at)
        elif parsed is not None and parsed.host != keys.identity.public_key:
            with lock_data_dir(folder.root):
                load_book(folder.book, at).meet(parsed.host, parsed.addresses)
        return await run_seat(folder, at, keys, config, seat)

    return run_until_ended(play, leash=seat.leash)


async def _ask_to_join(  # noqa: PLR0917  (who asks whom, and by which ways)
    folder: DataDir,
    keys: Keys,
    nickname: str,
    invite: Invite,
    places: Sequence[Address],
    bluetooth: ByBluetooth | None,
    post: Callable[[str], None],
) -> Table:
    def show(waiting: AwaitingApproval) -> None:
        votes = f"{waiting.approvals} of {waiting.needed} votes"
        click.echo(f"Waiting to be let in: {votes}.", err=True)
        post(f"this node still asks to be let in at the table: it has {votes}")

    def save(admitted: Admitted) -> None:
        # The table comes last: it is what makes this folder one of a member.
        AddressBook(admitted.table.chain_id, admitted.known, folder.book).save()
        begin_table(folder, admitted.table)

    admitted = await ask_to_join(
        keys, nickname, invite, tuple(map(str, places)),
        on_wait=show, save=save, validate_params=validate_terms, bluetooth=bluetooth,
    )  # fmt: skip
    return admitted.table


async def _hosts_of(listen: Address, public: Sequence[str], seats: int) -> list[str]:
    """Return under which hosts others reach a table here; say what to do if those elsewhere cannot."""
    places = reachable(listen, public)
    hosts = [place.host for place in places]
    if public or seats == 1 or not (told := unreachable_warning(places, "open the table")):
        return hosts
    with trio.move_on_after(ROUTER_SECONDS):
        if (outside := await add_port_mapping(listen.port)) is not None:
            return [*hosts, outside.host]
    click.echo(told, err=True)
    return hosts


def _overridden(config: Config, listen: str | None, public: tuple[str, ...]) -> Config:
    return Config(
        nickname=config.nickname,
        listen=parse_listen(listen) if listen else config.listen,
        public=parse_public(public) if public else config.public,
    )


def _say_absence(table: Table) -> None:
    """Tell a person what absences the new table stands."""
    members, voters = len(table.descriptor.members), len(table.descriptor.validators)
    click.echo(absence_text(members, faults_tolerated(voters), voters), err=True)


@contextmanager
def _begun_here(folder: DataDir) -> Iterator[Callable[[str], None]]:
    """Let one command alone make a table in a folder: a second one would replace the first.

    Yields how to tell other commands meanwhile why there is none yet.
    """
    with lock_data_dir(folder.root) as lock:
        if folder.table.exists():
            raise OperatorError(
                f"{folder.root} has got a table meanwhile: start this command again"
            )
        try:
            with posting(folder.lobby) as post:
                yield post
        finally:
            if not folder.table.exists():
                Path(lock.name).unlink(missing_ok=True)  # nothing has happened here


def _saved_table(folder: DataDir) -> Table | None:
    return load_table(folder.table) if folder.table.exists() else None


def _check_same_terms(folder: DataDir, table: Table, name: str, seats: int, params: bytes) -> None:
    there = table.descriptor
    if (there.name, len(there.members)) != (name, seats):
        raise OperatorError(
            f"{folder.root} holds the table {there.name!r} of {len(there.members)} seats already; "
            f"take another folder for {name!r} of {seats}"
        )
    if there.params != params:
        raise OperatorError(
            f"{folder.root} holds the table {name!r} already, with other terms: come back to it "
            "with the same command as before, or with `play` or `run`"
        )


def _check_usable(folder: DataDir, table: Table | None, invite: Invite) -> None:
    """Check that an invite has not expired, or is to the table that the folder holds already."""
    if table is None:
        if invite.version == TABLE_INVITE and 1000 * invite.expires_s < wall_clock_ms():
            raise OperatorError("the invite has expired: ask for a new one")
        return
    there = table.descriptor
    lobby_id = table.chain_id
    if invite.version == LOBBY_INVITE:
        lobby_id = lobby_id_of(
            invite.host, there.name, there.nonce, len(there.members), there.params,
            len(there.validators),
        )  # fmt: skip
    if lobby_id != invite.lobby_id:
        raise OperatorError(
            f"{folder.root} holds the table {there.name!r} already, and this invite is to another "
            "one; take another folder for it"
        )


class _Announcer:
    """Tells a person of a lobby's invite, once, of who comes and goes, and of who asks to be let in."""

    def __init__(
        self, post: Callable[[str], None], *, qr: bool = False, admits_all: bool = False
    ) -> None:
        self._invited = False
        self._qr = qr
        self._post = post
        self._admits_all = admits_all
        self._asking: tuple[str, ...] = ()
        self._named, self._names = trio.open_memory_channel[str](math.inf)

    def who_lets_in(self, read: ReadLine | None) -> ReadLine | None:
        """Return what gives the next name to let in; None if there is nobody to decide."""
        if self._admits_all:
            return self._names.receive
        return None if read is None else partial(_next_admitted, read)

    def show(self, room: LobbyView) -> None:
        """Print what is new: the invite to standard output, the rest to standard error."""
        if room.invite and room.seats > 1 and not self._invited:
            self._invited = True
            print_invite(room.invite, qr=self._qr)
            click.echo(
                "Send this line to the others; who has it may take a seat: `bitcraps join`.",
                err=True,
            )
        asking, self._asking = self._asking, room.asking
        if room.invite and asking != room.asking:
            self._show_asking([name for name in room.asking if name not in asking])
            return
        if room.asking and not room.invite:
            click.echo("Asked for a seat: the host decides whether to let you in.", err=True)
            self._post("the table has not begun, and its host has not let this node in yet")
            return
        if not room.seats:
            click.echo("The host does not answer; this node goes on trying for a while.", err=True)
            self._post("the table has not begun, and its host does not answer")
            return
        names = ", ".join(room.nicknames)
        click.echo(f"{len(room.nicknames)} of {room.seats} seats taken: {names}", err=True)
        missing = room.seats - len(room.nicknames)
        more = "1 more has" if missing == 1 else f"{missing} more have"
        self._post(
            f"the table has not begun: {more} to `join` with the invite; there by now: {names}"
            if missing
            else "the table begins in a moment: all seats are taken, and everybody signs its terms"
        )

    def _show_asking(self, names: Sequence[str]) -> None:
        for name in names:
            if self._admits_all:
                self._named.send_nowait(name)
            else:
                click.echo(f"{name} is near by and asks for a seat: type `admit {name}`.", err=True)


async def _next_admitted(read: ReadLine) -> str:
    """Return the next name that the host types behind `admit`."""
    while line := await read():
        word, _, name = line.strip().partition(" ")
        if word == "admit" and name:
            return name.strip()
        if word:
            click.echo(
                "The table has not begun yet. `admit NAME` lets in who asks, Ctrl-C ends.", err=True
            )
    await trio.sleep_forever()
    raise AssertionError
