"""The numbering of the calls that a `RecordingTape` stores for one input."""

from consensus.protocol.effects import Now
from node.recording.recorder import EntryValues, RecordingTape


def test_call_between_two_inputs_does_not_change_the_entry_of_the_second() -> None:
    entries: list[EntryValues] = []
    tape = RecordingTape(entries.append)
    for _ in range(2):
        with tape.begin_input(0, Now(1, 1)):
            tape.expect(60, 122)
        tape.expect(1, 1)
    assert entries[0] == entries[1]
