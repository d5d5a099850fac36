"""`bitcraps log show --decode` prints what was on the wire, apart from secrets."""

import json
import re
from collections.abc import Iterator
from pathlib import Path

import cbor2
import pytest

from consensus.encoding import encode
from consensus.protocol.messages import RECORD_TYPES, DealMessage, FrameType, frame, parse_frame
from node.analysis import diagnostic_notation
from node.analysis.diagnostic_notation import EMBEDDED, SIGNED, WITHHELD_FIELD, diagnostic_lines
from node.analysis.merge import merged_events
from node.analysis.sources import find_sources
from node.analysis.timeline import EventFilter
from tests.node.analysis.recordings import LogCommand
from tests.wire.cddl import CDDL, schema_rules

SCHEMA = Path(diagnostic_notation.__file__).with_name("wire_schema.json")
TOKEN = re.compile(r"""/[^/]*/|h'\w*'|-?\d+|"(?:\\.|[^"\\])*"|<<|>>|\S""")


def shape_of(rule):
    match rule.type:
        case "OTHER" | "UINT":  # The name of another rule, or a constant.
            return rule.value
        case "UNION":
            return {"choice": [*map(shape_of, rule.value)]}
        case "LIST" if any((item.min_qty, item.max_qty) != (1, 1) for item in rule.value):
            (item,) = rule.value
            return {"items": shape_of(item)}
        case "LIST":
            return {"fields": [[item.label or "", shape_of(item)] for item in rule.value]}
        case _:
            return None


def test_field_names_in_the_package_are_those_of_the_schema(*, rewrite: bool) -> None:
    rules = schema_rules().items()
    lines = [f" {json.dumps(name)}: {json.dumps(shape_of(rule))}" for name, rule in rules]
    generated = "{\n" + ",\n".join(lines) + "\n}\n"
    if rewrite:
        SCHEMA.write_text(generated, encoding="utf-8")
    assert SCHEMA.read_text(encoding="utf-8") == generated, "run `make generated`"


def test_schema_has_every_frame_type_and_every_field_that_the_decoder_names() -> None:
    frames = {frame_type.name.lower().replace("_", "-") for frame_type in RECORD_TYPES}
    assert {*frames, *SIGNED.values()} <= schema_rules().keys()
    assert {*EMBEDDED, *SIGNED, WITHHELD_FIELD} <= set(re.findall(r"([\w-]+):", CDDL))


def to_cbor(lines: list[str]) -> bytes:
    """Encode diagnostic notation, without any knowledge of the schema."""

    def items(tokens: Iterator[str], end: str) -> list[object]:
        values = []
        for token in tokens:
            match token:
                case _ if token == end:
                    break
                case "[":
                    values.append(items(tokens, "]"))
                case "<<":
                    values.append(cbor2.dumps(*items(tokens, ">>")))
                case "{":
                    pairs = items(tokens, "}")
                    values.append(dict(zip(pairs[::2], pairs[1::2], strict=True)))
                case _ if token.startswith("h"):
                    values.append(bytes.fromhex(token[2:-1]))
                case _ if token[0] not in "/,:":
                    values.append(json.loads(token))
        return values

    return cbor2.dumps(*items(iter(TOKEN.findall("\n".join(lines))), ""))


@pytest.mark.slow
@pytest.mark.simulation
def test_every_message_encodes_to_its_frame_except_for_the_dealt_shares(faulty_table: Path) -> None:
    events = merged_events(find_sources([faulty_table / "node-3"]), EventFilter(with_frames=True))
    frames = {event.frame for event, _ in events if event.direction}
    names = set()
    for data in frames:
        lines, (_, message) = diagnostic_lines(data), parse_frame(data)
        if isinstance(message, DealMessage):
            assert message.box[:8].hex() not in "".join(lines)
            assert to_cbor(lines) == encode(DealMessage(message.deal, message.ephemeral, b""))
        else:
            assert to_cbor(lines) == data[1:]
        names.update(re.findall(r"/ ([\w-]+) /", "".join(lines)))
    assert {"place-bet", "amount", "state-root", "settle", "signers", "ackers", "shares"} <= names


@pytest.mark.parametrize(
    "body", [b"\xff" + b"S" * 40, encode([b"S" * 40]), encode([b"", b"", b"", b"S" * 40])]
)
def test_deal_in_an_unknown_layout_is_withheld_whole(body: bytes) -> None:
    assert diagnostic_lines(frame(FrameType.DEAL, body))[1:] == [
        f"h'' / {len(body)} bytes withheld: dice shares for future rolls /"
    ]


@pytest.mark.parametrize(
    ("data", "text"),
    [
        (b"\x63\x01", "1"),
        (b"\x01\x80", "/ malformed / h'80'"),
        (b"\x13\x82\x01\x02", "[/ epoch / 1, / view / 2]"),
        (b"\x13\x83\x01\x02\x03", "[1, 2, 3]"),
        (b"\x13\x82\x18\x01\x02", "/ malformed / h'82180102'"),
        (b"\x13" + encode(["\x1b\n", [1]]), '[/ epoch / "\\u001b\\n", / view / [1]]'),
        (b"\x17" + encode([[b"x"]]), "[/ actions / [h'78']]"),
    ],
)
def test_frame_that_breaks_the_schema_is_printed_as_it_is(data: bytes, text: str) -> None:
    assert diagnostic_lines(data)[1:] == [text]


@pytest.mark.slow
@pytest.mark.simulation
def test_log_show_decodes_messages_as_text_and_as_json(
    healthy_table: Path, log: LogCommand
) -> None:
    arguments = "show", healthy_table / "node-0", "--kind", "action", "--kind", "final"
    assert "frame type" not in log(*arguments)[1]
    code, output = log(*arguments, "--decode")
    assert code == 0
    assert "\n    / frame type 2, ACTION /\n" in output
    for event in map(json.loads, log(*arguments, "--decode", "--json")[1].splitlines()):
        if event["kind"] == "final":
            assert "decoded" not in event
        else:
            assert f"/ seq / {event['seq']}," in event["decoded"]
            assert len(to_cbor([event["decoded"]])) + 1 == event["size"]
