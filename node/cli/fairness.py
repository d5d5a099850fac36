"""`bitcraps fairness`: statistical test of all settled rolls of a table."""

import json

import click

from node.cli.options import data_option, input_validation, select_table, table_option
from node.cli.progress import showing_activity
from node.cli.stored_status import result_lines, result_to_dict
from node.proofs.audit import open_store_of
from node.results.without_rules import dice_of, stored_summary, why_not_executable
from node.runtime.saved_statistics import outcomes_above
from node.storage.config import DataDir
from node.storage.table_file import load_table, rules_of
from node.views.columns import isolate_names
from node.views.fairness import FairnessMeter, fairness_text, fairness_to_dict

EXIT_ALARM = 1


@click.command()
@data_option
@table_option
@click.option("--json", "as_json", is_flag=True, help="Print one JSON object.")
def fairness(data_dir: DataDir, table_id: str | None, as_json: bool) -> int:
    """Check the table's rolls for signs of biased dice.

    Recomputes every stored roll from its proof and tests the frequencies. The exit code is 1 if the
    dice look biased. Fair dice cause a false alarm at no more than one table in a million, however
    long it plays.
    """
    with input_validation():
        table_dir = select_table(data_dir, table_id)
        table = load_table(table_dir.table, needs_rules=False)
        missing = why_not_executable(table)
        rules = dice_of(table) if missing else rules_of(table)
    with open_store_of(table_dir, table) as store, showing_activity("checking the rolls"):
        meter = FairnessMeter.of(rules)
        meter.add_all(outcomes_above(store, rules, 0))
    report = meter.report()
    stored = result_to_dict(table, missing, stored_summary(data_dir, table)) if missing else {}
    if as_json:
        click.echo(json.dumps(fairness_to_dict(report) | stored))
    else:
        click.echo(fairness_text(report))
        if stored:
            click.echo(isolate_names("\n".join(result_lines(stored))))
    return EXIT_ALARM if report.alarm else 0
