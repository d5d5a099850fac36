"""What a host and a joiner have in common before they are at a table.

The data directory keeps naming the previous table as its current one until the new table has been
stored.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Protocol

from msgspec.structs import replace

from consensus.protocol.validators import faults_tolerated
from node.group.notices import Notices
from node.group.open_group import LocalPlayer, OpenGroup
from node.group.presence import Computer
from node.network.interfaces import ADDRESS_POLL_SECONDS, current_addresses, is_port_free
from node.replica.genesis import MEMBERS_MAX, Descriptor
from node.replica.names import TABLE_MARK, table_nickname
from node.storage.app_settings import load_app_settings, update_app_settings
from node.storage.config import Config, DataDir
from node.storage.files import status_file
from node.storage.internet import public_hosts
from node.storage.table_file import member_of
from node.texts import Wording, as_clause
from node.views.lobby import LobbyView
from node.views.wording import fault_tolerance_text
from transport.base import Address
from transport.wakeup import wait_for_tick

Show = Callable[[LobbyView | None, Wording], None]
"""A callback that shows the progress toward a table.

It receives the lobby, or None outside one, and a sentence on what the node waits for, or "".
"""


class _HostOrJoiner(Protocol):
    own: Computer


@contextmanager
def with_status(data_dir: DataDir, show: Show) -> Iterator[Show]:
    """Yield a wrapper of `show` that also writes the lobby's status to a file.

    Other commands read that file to explain why there is no table yet.
    """
    with status_file(data_dir.lobby) as set_status:
        shown = ""

        def show_and_store(lobby: LobbyView | None, progress: Wording) -> None:
            nonlocal shown
            show(lobby, progress)
            if (status := lobby_status(lobby, progress)) != shown:
                set_status(shown := status)

        yield show_and_store


def lobby_status(lobby: LobbyView | None, progress: Wording = "") -> str:
    """Return a message that explains why the node has no table yet, such as missing players.

    Commands in other processes show this message.
    """
    if lobby is None:
        waiting = f": {as_clause(progress).removesuffix('…')}" if progress else ""
        return f"this node has no seat yet{waiting}"
    if lobby.phone_start and lobby.phone_start.is_automatic:
        return "the table has not started: it starts once a phone has joined"
    names = lobby.agreement.computers
    joined, missing = f"joined so far: {', '.join(names)}", lobby.seats - len(names)
    if not missing:
        status = "the table is about to start: all seats are filled and the players are agreeing"
    elif lobby.seats == MEMBERS_MAX:
        status = f"the table has not started: the host must start it; {joined}"
    else:
        needed = "1 more player needs" if missing == 1 else f"{missing} more players need"
        status = f"the table has not started: {needed} to join with the invite; {joined}"
    return f"{status}; {as_clause(lobby.warning)}" if lobby.warning else status


def own_computer(player: LocalPlayer, addresses: Sequence[Address]) -> Computer:
    """Return the record with which this node introduces itself before it has a table."""
    name = player.config.nickname
    if player.unattended is not None:
        name = table_nickname(name.removesuffix(TABLE_MARK))
    member = member_of(player.keys, name)
    return Computer(member, tuple(map(str, addresses)), int(player.votes))


async def follow_addresses(group: OpenGroup, role: _HostOrJoiner, listen: Address) -> None:
    """Keep the addresses in `role.own` current, until cancelled.

    The invite and the new table get them from there. They stay while this computer is offline.
    """
    while True:
        await wait_for_tick(ADDRESS_POLL_SECONDS)
        public = public_hosts(group.player.config.public, group.internet)
        addresses = tuple(map(str, current_addresses(listen, public)))
        if addresses and addresses != role.own.addresses:
            role.own = replace(role.own, addresses=addresses)
            group.wake()


def describe_table(descriptor: Descriptor, notices: Notices) -> None:
    """Tell the player a new table's carried-over stacks, and how many nodes may go offline."""
    if descriptor.keeps_stacks:
        stacks = zip(descriptor.members, descriptor.stacks, strict=True)
        texts = sorted(f"{member.nickname} {stack:,}" for member, stack in stacks)
        notices.tell(f"Stacks: {', '.join(texts)}.")
    members, validators = len(descriptor.members), len(descriptor.validators)
    notices.tell(fault_tolerance_text(members, faults_tolerated(validators), validators))


def saved_port(data_dir: DataDir) -> int:
    """Return the port on which this node listened at its last table, or 0 if none or in use."""
    port = load_app_settings(data_dir).table_port
    return port if is_port_free(port) else 0


def save_port(data_dir: DataDir, config: Config, address: Address) -> None:
    """Save the listening port for the next table to reuse, unless `config` specifies a port."""
    if not config.listen.port:
        update_app_settings(data_dir, table_port=address.port)
