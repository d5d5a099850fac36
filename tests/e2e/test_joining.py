"""A table that grows while it plays: real node processes, invites, votes, and what is refused."""

import json
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
import trio

from consensus.crypto.signing import key_id
from node.runtime.control_socket import open_control
from node.runtime.inspection import read_node_summary
from node.storage.config import DataDir, write_config
from node.storage.encryption import EncryptedJournal
from node.storage.journal import NodeJournal
from node.storage.keystore import load_keys
from node.storage.table_file import load_table
from node.views.table import TableView
from tests.node.processes import SECONDS_MAX, Process, new_folder, once, start
from tests.node.storage.test_encryption import lying_open, secrets_of


class NodeProcesses:
    """Node processes that a test has started, by name; all end with it."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.processes: dict[str, Process] = {}

    def folder(self, name: str) -> Path:
        path = self.root / name
        return path if path.exists() else new_folder(path)

    def start(self, name: str, *words: str) -> Process:
        process = start(*words, "--data", self.folder(name), "--leash")
        self.processes[name] = process
        return process

    def open_table(self, names: list[str], *words: str, bot: tuple[str, ...]) -> None:
        """Let the first of these host and the others join."""
        first, *others = names
        host = self.start(
            first, "host", "--name", "friday", "--seats", str(len(names)), *words, *bot
        )
        assert host.stdout is not None
        invite = host.stdout.readline().strip() if others else ""  # else there is nobody to invite
        for name in others:
            self.start(name, "join", invite, *bot)
        for name in names:
            self.until(name, lambda view: view.me >= 0)

    def say(self, name: str, *words: str, code: int = 0) -> str:
        """Run a short command on a folder; return what it prints, errors if it is to fail."""
        output, errors = once(*words, "--data", self.folder(name), code=code)
        return (errors if code else output).strip()

    def view(self, name: str) -> TableView | None:
        async def look() -> TableView | None:
            try:
                client = await open_control(self.folder(name))
            except Exception:  # noqa: BLE001  (not there yet, in whatever way)
                return None
            async with client:
                return await client.view()

        return trio.run(look)

    def until(self, name: str, condition: Any) -> TableView:
        """Wait until the view at a node fulfils a condition."""
        end = time.monotonic() + SECONDS_MAX
        while True:
            view = self.view(name)
            if view is not None and condition(view):
                return view
            process = self.processes[name]
            if process.poll() is not None:
                pytest.fail(f"{name} ended: {process.communicate()[1]}")
            assert time.monotonic() < end, f"waited too long for {name}: {view}"
            time.sleep(0.2)  # each look costs the node a view

    def stop(self) -> None:
        for process in self.processes.values():
            process.terminate()
        for process in self.processes.values():
            process.communicate(timeout=SECONDS_MAX)


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[NodeProcesses]:
    made = NodeProcesses(tmp_path)
    yield made
    for process in made.processes.values():
        process.kill()
        process.communicate()


BOT = ("--bot", "pass", "--pace", "3")  # bets go on, and six nodes leave the test some time
FOUR = ["anna", "ben", "carla", "dmitri"]


@pytest.mark.slow
def test_a_table_of_four_grows_to_six_voters_and_shrinks_to_four_while_bets_go_on(
    nodes: NodeProcesses,
) -> None:
    nodes.open_table(FOUR, bot=BOT)
    for name, inviter in (("elena", "anna"), ("farid", "dmitri")):
        nodes.start(name, "join", nodes.say(inviter, "invite"), *BOT)
    for name in ("elena", "farid"):
        nodes.until(name, lambda view: view.me >= 0)
        nodes.say(name, "vote", "on")
    for name in ("elena", "farid"):
        nodes.until(name, lambda view: view.own.votes)
    grown = nodes.until("anna", lambda view: len(view.voters) == 6)
    nodes.until("farid", lambda view: view.rolls > grown.rolls and view.own.seated)
    for name in ("anna", "ben"):
        nodes.say(name, "vote", "off")
    shrunk = nodes.until("carla", lambda view: len(view.voters) == 4)
    assert shrunk.rolls > grown.rolls
    assert {"anna", "ben"}.isdisjoint(shrunk.voters)
    last = nodes.until("anna", lambda view: view.rolls > shrunk.rolls + 2)
    assert last.own.seated  # who gave up its vote plays on
    nodes.stop()
    standings = [
        read_node_summary(DataDir(nodes.folder(name))) for name in (*FOUR, "elena", "farid")
    ]
    height = min(standing.height for standing in standings)
    assert len({standing.roots[height] for standing in standings}) == 1
    for standing in standings:
        assert sum(standing.chips.values()) + standing.bank + standing.layout == standing.minted
        assert standing.minted == 1_060_000


def test_a_newcomer_waits_for_the_word_of_the_voters_and_meets_members_it_never_heard_of(
    nodes: NodeProcesses,
) -> None:
    nodes.open_table(["anna", "ben"], bot=())
    invite = nodes.say("ben", "invite")
    nodes.start("carla", "join", invite)
    asking = nodes.until("ben", lambda view: view.asking).asking
    assert [(one.name, one.approvals, one.needed) for one in asking] == [("carla", 0, 2)]
    assert "nobody asks" in nodes.say("anna", "admit", "carla", code=1)  # it asks at Ben's door
    assert "1 of the 2 votes" in nodes.say("ben", "admit", "carla")
    nodes.until("anna", lambda view: view.asking)
    assert "others have to as well" in nodes.say("ben", "admit", "carla", code=1)
    assert "Carla is a member" in nodes.say("anna", "admit", "Carla")
    view = nodes.until("carla", lambda view: view.me == 2)
    assert view.voters == tuple(player.name for player in view.players[:2])
    status = json.loads(nodes.say("carla", "status", "--json"))
    assert [member["votes"] for member in status["members"]] == [True, True, False]
    assert status["me"] == "carla"
    nodes.until("anna", lambda _: linked(nodes, "anna", "carla"))
    assert "used" in refusal(nodes, "dora", invite)


def linked(nodes: NodeProcesses, name: str, other: str) -> bool:
    status = json.loads(nodes.say(name, "status", "--json"))
    return any(peer["name"] == other and peer["up"] for peer in status["live"]["peers"])


def refusal(nodes: NodeProcesses, name: str, invite: str) -> str:
    """Return the sentence that somebody reads who is not let in."""
    process = nodes.start(name, "join", invite)
    assert process.wait(SECONDS_MAX) == 1  # its leash still holds
    assert process.stderr is not None
    return process.stderr.read().splitlines()[-1]


def test_who_is_not_let_in_reads_why(nodes: NodeProcesses) -> None:
    nodes.open_table(["anna"], bot=())
    first = nodes.say("anna", "invite")
    write_config(DataDir(nodes.folder("double")), "anna", "127.0.0.1:0")
    assert "take others" in refusal(nodes, "double", first)
    nodes.processes["anna"].terminate()
    nodes.processes["anna"].communicate()
    assert "does not answer" in refusal(nodes, "ben", first)
    nodes.start("anna", "run")
    nodes.until("anna", lambda view: view.me == 0)
    # Its invites went with the node.
    assert "ask for a new one" in refusal(nodes, "carla", first)


def test_who_waits_for_a_table_in_a_folder_begins_no_other_one_there(nodes: NodeProcesses) -> None:
    """Both would come to stand in one folder, and the seat at the first one would be lost."""
    host = nodes.start("ben", "host", "--name", "bens", "--seats", "2")
    assert host.stdout is not None
    assert host.stdout.readline().startswith("bitcraps2:")
    nodes.open_table(["anna"], bot=())
    invite = nodes.say("anna", "invite")
    assert "another node runs on this folder" in nodes.say("ben", "join", invite, code=1)
    assert "another node runs on this folder" in nodes.say(
        "ben", "host", "--name", "other", "--seats", "1", code=1
    )
    nodes.stop()
    nodes.start("ben", "join", invite)  # nobody waits there any more
    assert nodes.processes["ben"].wait(SECONDS_MAX) == 1
    assert not DataDir(nodes.folder("ben")).table.exists()


def test_a_closed_table_hands_out_no_invites(nodes: NodeProcesses) -> None:
    nodes.open_table(["anna"], "--rule", "join_rule=0", bot=())
    assert "takes nobody in" in nodes.say("anna", "invite", code=1)


def test_of_four_seats_two_may_vote_and_a_voter_may_not_leave_the_table_without_one(
    nodes: NodeProcesses,
) -> None:
    nodes.open_table(["anna", "ben", "carla"], "--voters", "2", bot=("--bot", "pass"))
    names = {"anna", "ben", "carla"}
    view = nodes.until("anna", lambda view: view.rolls >= 1)
    (other,), (player,) = {*view.voters} - {"anna"}, names - {*view.voters}
    assert len(view.voters) == 2
    nodes.until(player, lambda view: view.own.seated and not view.own.votes)
    assert "2 of 3 players vote" in nodes.say(player, "status")
    nodes.say(other, "vote", "off")
    nodes.until("anna", lambda view: view.voters == ("anna",))
    assert "somebody has to vote" in nodes.say("anna", "vote", "off", code=1)
    nodes.stop()
    folder = DataDir(nodes.folder("anna"))
    keys, table = load_keys(folder.identity), load_table(folder.table)
    with closing(
        NodeJournal(folder.root, table.chain_id, key_id(keys.identity.public_key))
    ) as store:
        found = EncryptedJournal(store, keys).load()
    secrets = secrets_of([*found.epoch_keys, *found.shares])
    assert secrets, "she votes with later keys"
    assert lying_open(folder.root, secrets) == []


def test_the_node_of_who_retired_ends_by_itself_and_says_why(nodes: NodeProcesses) -> None:
    nodes.open_table(["anna", "ben"], bot=())
    assert nodes.say("ben", "retire") == "you have left the table"
    for again in (False, True):
        process = nodes.start("ben", "run") if again else nodes.processes["ben"]
        code = process.wait(timeout=SECONDS_MAX)
        _, said = process.communicate()
        assert code == 0, said
        assert said.splitlines()[-1] == (
            "bitcraps: you have left 'friday' for good and its voters go on without you: this node "
            "has nothing more to do"
        )
    nodes.until("anna", lambda view: view.voters == ("anna",))
