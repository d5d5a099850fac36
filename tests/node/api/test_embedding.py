"""A node leaves the process that embeds it alone: its logging, its workers and its event loop."""

import asyncio
import errno
import inspect
import io
import logging
import multiprocessing
import os
import pickle
import socket
import threading
import typing
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest

import consensus
import netsim
import node.api
from docs.examples.asyncio_service import trio_thread
from node import errors, system
from node.api import OperatorError, RefusedError, host_table, join_table, local_table
from node.recording.log_routing import logging_for
from node.recording.log_setup import LOG_FILE, logging_to, parse_line
from node.storage.folder import REDIRECT_FILE
from node.texts import Text
from tests.harness.hangs import TIMEOUT_SECONDS
from tests.harness.ports import free_address

pytestmark = pytest.mark.slow


def events_in(directory):
    return [parse_line(line)["event"] for line in (directory / LOG_FILE).read_text().splitlines()]


def logging_state():
    loggers = map(logging.getLogger, ("", "trio", "node", "transport"))
    return [(each.level, each.propagate, [*each.handlers]) for each in loggers]


@contextmanager
def program_log(name, level):
    """Configure a logger as a program does, and yield what its handler writes."""
    logger, handler = logging.getLogger(name), logging.StreamHandler(io.StringIO())
    before = logger.level
    logger.addHandler(handler)
    logger.setLevel(level)
    try:
        yield handler.stream
    finally:
        logger.removeHandler(handler)
        logger.setLevel(before)


@pytest.mark.parametrize("name", ["", "node", "node.x"], ids=["root", "package", "module"])
@pytest.mark.parametrize("level", [logging.DEBUG, logging.INFO, logging.WARNING])
def test_program_gets_the_lines_that_it_asks_for_once(tmp_path, name, level):
    def write_lines():
        for each in logging.DEBUG, logging.INFO, logging.WARNING:
            logging.getLogger("node.x").log(each, logging.getLevelName(each))

    with program_log(name, level) as output:
        write_lines()
        expected, before = output.getvalue(), logging_state()
        with logging_to(tmp_path):
            write_lines()
        assert (output.getvalue(), logging_state()) == (2 * expected, before)
    is_muted = name == "node.x" and level > logging.INFO
    assert events_in(tmp_path) == ["INFO", "WARNING"][is_muted:]


def test_program_can_configure_logging_while_a_node_runs(tmp_path):
    with logging_to(tmp_path), program_log("", logging.INFO) as output:
        logging.getLogger("node.x").info("shown")
    assert output.getvalue() == "shown\n"


async def test_errors_of_a_program_without_handlers_reach_its_terminal(
    tmp_path, monkeypatch, capsys
):
    with monkeypatch.context() as patch:
        patch.setattr(logging.getLogger(), "handlers", [])
        before = logging_state()
        async with host_table("Anna", data_dir=tmp_path):
            assert logging_state()[:2] == before[:2]
            for name in "shop", "trio.serve_listeners", "node.x":
                logging.getLogger(name).error("%s failed", name)
        assert logging_state() == before
    assert capsys.readouterr().err == "shop failed\ntrio.serve_listeners failed\n"
    assert [event for event in events_in(tmp_path) if "failed" in event] == ["node.x failed"]


async def test_nodes_in_one_task_log_only_their_own_lines(tmp_path):
    async with (
        host_table("Anna", data_dir=tmp_path / "anna") as anna,
        join_table(anna.invite, "Ben", data_dir=tmp_path / "ben", votes=False) as ben,
        join_table(anna.invite, "Cy", data_dir=tmp_path / "cy", votes=False),
    ):
        await anna.sit()
        await ben.leave()
    for name in "anna", "ben", "cy":
        events = events_in(tmp_path / name)
        assert events.count("start") == 1
        assert ("the local player has left" in events) == (name == "ben")


def test_nodes_in_threads_log_only_their_own_lines(tmp_path):
    before, barrier = logging_state(), threading.Barrier(4, timeout=TIMEOUT_SECONDS)

    def run(name):
        (tmp_path / name).mkdir()
        with logging_for(name), logging_to(tmp_path / name):
            barrier.wait()
            logging.getLogger("node.x").info(name)
            barrier.wait()

    threads = [threading.Thread(target=run, args=(name,)) for name in "wxyz"]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert [events_in(tmp_path / name) for name in "wxyz"] == [[name] for name in "wxyz"]
    assert logging_state() == before


async def test_data_dir_expands_the_home_directory_and_follows_a_redirect(tmp_path, monkeypatch):
    for variable in "HOME", "USERPROFILE":
        monkeypatch.setenv(variable, str(tmp_path))
    (work := tmp_path / "work").mkdir()
    monkeypatch.chdir(work)
    (tmp_path / "old").mkdir()
    (tmp_path / "old" / REDIRECT_FILE).write_text(str(tmp_path / "new"))
    async with host_table("Anna", data_dir="~/old"):
        assert [*tmp_path.rglob("identity.key")] == [tmp_path / "new" / "identity.key"]
    with pytest.raises(OperatorError, match="'' is not a directory"):
        async with host_table("Anna", data_dir=""):
            pass
    assert not [*work.iterdir()]


@pytest.mark.parametrize(
    "error",
    [
        OperatorError(Text("node_ended"), errors.ErrorCode.INVALID, "a hint"),
        errors.FolderError(Path("a"), "a is no folder"),
        errors.RemovedError("friday"),
        errors.NodeEndedError(),
        errors.TableClosedError(),
        RefusedError("too much"),
        netsim.ScenarioError("no nodes"),
        netsim.PluginError("no plug-in"),
        consensus.DecodeError("too short"),
    ],
    ids=lambda error: type(error).__name__,
)
def test_error_survives_pickle(error):
    error.add_note("a note")
    copy = pickle.loads(pickle.dumps(error))
    assert (type(copy), str(copy), vars(copy)) == (type(error), str(error), vars(error))


@pytest.mark.parametrize("package", [node.api, consensus, netsim], ids=lambda each: each.__name__)
def test_dir_lists_the_exports(package):
    assert {*package.__all__} <= {*dir(package)}


def received_types(hint, found):
    """Add the classes of the project that a caller can reach from a type or a function."""
    if inspect.isfunction(hint):
        parts = [typing.get_type_hints(hint).get("return")]
    elif isinstance(hint, type) and hint.__module__.startswith("node.") and hint not in found:
        if hint.__module__ == "node.game.rules":  # That module is public itself.
            return
        found.add(hint)
        members = vars(hint) | typing.get_type_hints(hint)
        parts = [getattr(each, "fget", each) for name, each in members.items() if name[0] != "_"]
    else:
        parts = typing.get_args(hint)
    for part in parts:
        received_types(part, found)


def test_every_type_that_a_caller_receives_is_exported():
    exports, found = [getattr(node.api, name) for name in node.api.__all__], set()
    for export in exports:
        received_types(export, found)
    assert node.api.PayoutView in found
    assert not [each for each in found if each not in exports]


@pytest.mark.process
@pytest.mark.posix("forks")
@pytest.mark.real_os("forks")
@pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning")
@pytest.mark.parametrize("seats", [1, 2], ids=["table", "lobby"])
async def test_forked_worker_keeps_neither_the_lock_nor_the_port(tmp_path, seats):
    context, address = multiprocessing.get_context("fork"), free_address()
    ours, theirs = context.Pipe()
    worker = context.Process(target=lambda: (theirs.send("started"), theirs.recv()), daemon=True)
    options = {"seats": seats, "data_dir": tmp_path, "listen": str(address)}
    async with host_table("Anna", **options):
        worker.start()
        assert ours.recv() == "started"  # The program's own descriptors still work.
    try:
        with socket.socket(type=socket.SOCK_DGRAM) as probe:
            probe.bind(tuple(address))
        async with host_table("Anna", **options):
            assert worker.is_alive()
    finally:
        ours.send("stop")
        worker.join()


def run_asyncio(coroutine):
    """Run in another thread, because Playwright may already have a loop running in this one."""
    with ThreadPoolExecutor() as pool:
        return pool.submit(asyncio.run, coroutine).result()


@pytest.mark.parametrize(
    "table", [lambda: local_table(1), lambda: host_table("Anna"), lambda: join_table("", "Ben")]
)
def test_error_under_asyncio_names_trio(table):
    with pytest.raises(RuntimeError, match="needs trio"):
        run_asyncio(table().__aenter__())


def test_asyncio_example_passes_on_errors_and_cancellation(tmp_path):
    async def serve():
        async with trio_thread() as thread:
            for _restart in range(2):
                async with thread.enter(host_table("Anna", data_dir=tmp_path)) as anna:
                    session = await thread.call(anna.sit())
                    with pytest.raises(RefusedError, match="the maximum"):
                        await thread.call(session.bet("field 900"))
                    with pytest.raises(TimeoutError):
                        async with asyncio.timeout(0.01):
                            await thread.call(anna.wait_for(lambda view: view.ended))
            with pytest.RaisesGroup(pytest.RaisesExc(OperatorError, match="not an invite")):
                async with thread.enter(join_table("hello", "Ben")):
                    pass

    run_asyncio(serve())


def test_asyncio_example_ends_the_block_if_the_node_fails(monkeypatch):
    def fail(*_arguments):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    async def serve():
        async with trio_thread() as thread, thread.enter(host_table("Anna")) as anna:
            monkeypatch.setattr(system, "sync_data", fail)
            await asyncio.gather(thread.call(anna.sit()), return_exceptions=True)
            await asyncio.Future()

    with pytest.RaisesGroup(pytest.RaisesExc(OperatorError, match="the disk is full")):
        run_asyncio(serve())
