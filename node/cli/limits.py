"""`bitcraps limits`: personal loss and time limits, enforced by the player's own node."""

import json

import click

from node.cli.options import data_option, input_validation
from node.clock import wall_clock_ms
from node.errors import OperatorError
from node.game.params import CHIPS_MAX
from node.runtime.personal_limits import (
    MINUTES_MAX,
    UNLIMITED,
    LimitSettings,
    limits_text,
    read_limits,
    write_limits,
)
from node.storage.config import DataDir, read_config

NO_LIMIT = "none"


@click.command()
@data_option
@click.option("--loss", metavar="CHIPS", help="Most chips you may lose in 24 hours, or `none`.")
@click.option("--minutes", metavar="N", help="Most minutes you may play in 24 hours, or `none`.")
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object.")
def limits(data_dir: DataDir, loss: str | None, minutes: str | None, as_json: bool) -> None:
    """Show or set your personal loss and time limits.

    Both limits apply to a 24-hour period that starts with your first bet. You can change them at
    any time. Lowering a limit takes effect immediately; raising or removing one takes effect after
    24 hours. Other players cannot see your limits.
    """
    now_ms = wall_clock_ms()
    with input_validation():
        read_config(data_dir)  # Fails unless `init` has created this directory.
        current = read_limits(data_dir.root)
        updated = LimitSettings(
            loss=current.loss
            if loss is None
            else current.loss.with_value(_parse_limit("loss", loss, CHIPS_MAX), now_ms),
            minutes=current.minutes
            if minutes is None
            else current.minutes.with_value(_parse_limit("minutes", minutes, MINUTES_MAX), now_ms),
        )
    if updated != current:
        write_limits(data_dir.root, updated)
    click.echo(
        json.dumps(_limits_to_dict(updated, now_ms)) if as_json else limits_text(updated, now_ms)
    )


def _parse_limit(name: str, text: str, maximum: int) -> int:
    if text == NO_LIMIT:
        return UNLIMITED
    if text.isascii() and text.isdigit() and 1 <= int(text[:20]) <= maximum:
        return int(text)
    raise OperatorError(f"--{name} {text[:40]!r} is not a number from 1 to {maximum} or `none`")


def _limits_to_dict(limits: LimitSettings, now_ms: int) -> dict[str, object]:
    result: dict[str, object] = {}
    for name, limit in (("loss", limits.loss), ("minutes", limits.minutes)):
        change_is_pending = limit.from_ms > now_ms
        result[name] = limit.at(now_ms) or None
        result[f"{name}_later"] = (limit.later or None) if change_is_pending else None
        result[f"{name}_later_from_ms"] = limit.from_ms if change_is_pending else None
    return result
