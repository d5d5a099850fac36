"""A stored layout changes only if the program can still read the old one.

The golden file has every layout that the program has ever stored. `make generated` adds new and
extended layouts to it, but refuses any other change.
"""

import enum
import json
import re
from typing import Annotated

import msgspec
import pytest

from consensus.encoding import DecodeError, Record, convert_as, decode, decode_as, encode
from node.storage.config import APP_FILES, NODE_FILES, TABLE_FILES
from tests.stored.layouts import ROOT, Collector, derive, name_of, unreadable, writers

GOLDEN = ROOT / "tests/data/stored_layouts.json"
DOCUMENT = ROOT / "docs/reference/stored-formats.md"
EARLIER: dict[str, str] = {}
"""The types and constants that read an old layout, each with the name that it had in the golden
file. An example would be `"node.group.RosterV1": "node.group.Roster"`.
"""
FORMATS = {
    "Keys": "storage.keystore",
    "Configuration": "storage.config storage.player storage.folder",
    "Marks": "storage.version_mark storage.relay_only",
    "Settings": "storage.app_settings storage.internet storage.stored_lobby",
    "Groups": "group.roster group.cluster group.admission.addresses group.signature_store",
    "Results": "results.result_store",
    "Table": "storage.table_file network.address_book",
    "Journal": "storage.store storage.sqlite_connection storage.wal storage.watermark",
    "Statistics": "runtime.saved_statistics",
    "Proofs": "cli.proofs",
    "Recordings": "recording.ring_buffer analysis.run_cache",
    "Bundles": "analysis.bundle storage.archive",
    "Simulations": "netsim.runner.artifacts netsim.runner.report netsim.model.trace",
}
"""The modules that write each format of the document. The prefix `node.` is left out."""
OTHER_WRITERS = {
    "node.system", "node.storage.files",  # They write for the other modules.
    "node.app.demo_table", "node.recording.log_setup", "node.cli.log", "node.web.site.export",
    "node.cli.broken_pipe", "node.control.local_socket", "node.storage.store_copy",
    "node.storage.result_mark", "netsim.model.file_system", "netsim.tiers.node.server",
}  # fmt: skip
"""The modules whose files no later release has to read, such as logs and reports."""
STORED = {
    name if name.startswith("netsim.") else f"node.{name}"
    for names in FORMATS.values()
    for name in names.split()
}


def test_every_recorded_layout_can_still_be_read(rewrite):
    recorded, current = json.loads(GOLDEN.read_bytes()), derive(STORED, EARLIER)
    problems = "\n".join(unreadable(recorded, current))
    assert not problems, (
        f"stored data would become unreadable:\n{problems}\nKeep a reader for the old layout, and "
        f"add it to EARLIER. If you only moved or named something, edit {GOLDEN.name} by hand."
    )
    if rewrite:
        lines = (f"{json.dumps(name)}: {json.dumps(each)}" for name, each in current.items())
        GOLDEN.write_bytes(("{\n" + ",\n".join(lines) + "\n}\n").encode())
    else:
        changed = [name for name in current if current[name] != recorded.get(name)]
        assert not changed, "these layouts are new or extended: run `make generated`"


def test_every_module_that_writes_a_file_belongs_to_a_format():
    assert writers() - OTHER_WRITERS == STORED


def test_document_lists_every_format_and_every_file():
    rows = re.findall(r"^\| (\w[^|]*) \| ([^|]*) \|", DOCUMENT.read_text("utf-8"), re.MULTILINE)
    assert set(FORMATS) <= {name for name, _ in rows}
    listed = re.findall(r"`([^`]+)`", " ".join(files for _, files in rows))
    constants = re.findall(r"""\{"constant": "'([\w-]*\.[a-z]+)'"\}""", GOLDEN.read_text("utf-8"))
    names = {*constants, *APP_FILES, *NODE_FILES, *TABLE_FILES}
    lasting = (name for name in names if not re.search(r"\.(log|lock|sock|db-)", name))
    assert [name for name in lasting if not any(each.endswith(name) for each in listed)] == []


Small = Annotated[int, msgspec.Meta(le=9)]
Color = enum.IntEnum("Color", ["RED", "GREEN"])
FIELDS = [("seat", int), ("stake", Small), ("color", Color), ("note", str, "")]
SEAT, STAKE, COLOR, NOTE = FIELDS


def record(fields, name="Seat", **options):
    return msgspec.defstruct(name, fields, bases=(Record,), module="game.seats", **options)


def layouts_of(*kinds, is_exact=False, earlier=None):
    collector = Collector(earlier or {})
    for kind in kinds:
        collector.add_type("game", tuple[kind, ...], is_exact=is_exact)
    return collector.layouts()


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ([("stake", int), ("seat", int), COLOR, NOTE], "`seat` has moved"),
        ([SEAT, ("extra", int), STAKE, COLOR, NOTE], "`stake` has moved"),
        ([SEAT, STAKE, COLOR], "`note` was removed"),
        ([("seat", bytes), STAKE, COLOR, NOTE], "`seat`: {'is': 'int'} became {'is': 'bytes'}"),
        ([("seat", Small), STAKE, COLOR, NOTE], "`seat`: its limits are narrower"),
        ([SEAT, ("stake", Annotated[int, msgspec.Meta(lt=9)]), COLOR, NOTE], "are narrower"),
        ([SEAT, STAKE, ("color", enum.IntEnum("Color", ["GREEN", "RED"])), NOTE], "RED was 1"),
        ([SEAT, STAKE, COLOR, ("note", str)], "`note` is now required"),
        ([SEAT, STAKE, COLOR, ("note", str), ("extra", int)], "`extra` was added without"),
    ],
)
def test_breaking_change_needs_a_reader_for_the_old_layout(fields, reason):
    recorded, changed = layouts_of(record(FIELDS)), record(fields)
    (problem,) = unreadable(recorded, layouts_of(changed))
    assert reason in problem
    kept = record(FIELDS, "SeatV1")
    earlier = {name_of(kept): name_of(changed)}
    assert unreadable(recorded, layouts_of(changed, kept, earlier=earlier)) == []


@pytest.mark.parametrize("is_exact", [False, True])
@pytest.mark.parametrize(
    "changed",
    [
        record([*FIELDS, ("extra", int, 0)]),
        record([SEAT, ("stake", int), COLOR, NOTE]),
        record([("seat", int | bytes), STAKE, COLOR, NOTE]),
        record([SEAT, STAKE, ("color", enum.IntEnum("Color", ["RED", "GREEN", "BLUE"])), NOTE]),
        record(FIELDS, tag=7),
    ],
)
def test_change_is_allowed_exactly_if_the_decoder_accepts_old_data(changed, is_exact):
    old = record(FIELDS)
    data = encode(old(1, 9, Color.GREEN, "hi"))
    try:
        decode_as(data, changed) if is_exact else convert_as(decode(data), changed)
    except DecodeError:
        is_read = False
    else:
        is_read = True
    problems = unreadable(*(layouts_of(kind, is_exact=is_exact) for kind in (old, changed)))
    assert is_read == (not problems), problems
