"""Look up the dice of rolls that were not replayed in the store beside their recording.

The dice depend on the game's state, which only a replay has. A store keeps what they derive from.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import cached_property

from msgspec.structs import replace

from consensus.beacon.block_items import recompute_seed
from consensus.encoding import DecodeError
from node.analysis.facts import Facts, dice_facts
from node.analysis.sources import Recording
from node.analysis.timeline import TimelineEvent
from node.errors import OperatorError
from node.game.registry import outcome_name
from node.game.rules import derive_roll
from node.proofs.without_rules import dice_rules
from node.storage.config import TableDir
from node.storage.store_copy import open_copy
from node.storage.table_file import load_table
from node.views.wording import roll_text


class StoredDice:
    """The dice of one recording's table. The store is read when the first roll needs it."""

    def __init__(self, source: Recording) -> None:
        """Use the store in the directory of `source`. A bundle has none."""
        self._source = source

    def added_to(self, events: Iterable[TimelineEvent]) -> Iterator[TimelineEvent]:
        """Yield the events, with the number and the dice of each roll that the store has."""
        completed = set[int]()  # One roll of the beacon throws the dice of several sessions.
        for event in events:
            if event.kind != "roll" or event.is_replayed or event.block not in self._rolls:
                yield event
            elif event.block not in completed:
                completed.add(event.block)
                for text, facts in self._rolls[event.block]:
                    yield replace(event, text=text).with_facts(facts)

    @cached_property
    def _rolls(self) -> dict[int, list[tuple[str, Facts]]]:
        """The rolls that each block has settled, by height."""
        rolls = defaultdict[int, list[tuple[str, Facts]]](list)
        with suppress(OperatorError, DecodeError):
            for height, text, facts in self._read():
                rolls[height].append((text, facts))
        return rolls

    def _read(self) -> Iterator[tuple[int, str, Facts]]:
        directory = self._source.data_dir
        table = load_table(TableDir(directory).table, needs_rules=False)
        rules = dice_rules(table.descriptor)
        if rules is None or table.chain_id != self._source.chain_id:
            return
        with open_copy(directory) as store:
            for roll in store.rolls():
                _, dice = derive_roll(rules, recompute_seed(roll.proof), roll.session, roll.number)
                outcome = outcome_name(rules, dice)
                text = f"{roll.number} is {roll_text(dice, outcome)}"
                yield roll.height, text, dice_facts(roll.number, dice, outcome)
