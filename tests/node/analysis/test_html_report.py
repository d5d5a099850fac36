"""The schema from which `npm run check` takes the types of the report's script."""

import json
from pathlib import Path

import msgspec

from node.analysis.html_report import ReportData

SCHEMA = Path(__file__).parents[2] / "data" / "report_schema.json"


def test_schema_matches_the_embedded_data(*, rewrite: bool) -> None:
    _, schemas = msgspec.json.schema_components(
        [ReportData], ref_template="#/components/schemas/{name}"
    )
    for schema in schemas.values():
        del schema["description"]
        schema["required"] = list(schema["properties"])  # Defaults are embedded too.
    # openapi-typescript reads schemas only from an OpenAPI document.
    document = {
        "openapi": "3.1.0",
        "info": {"title": "The data of the HTML report", "version": "1"},
        "components": {"schemas": schemas},
    }
    generated = json.dumps(document, indent=1) + "\n"
    if rewrite:
        SCHEMA.write_text(generated, encoding="utf-8")
    assert SCHEMA.read_text(encoding="utf-8") == generated, "run `make generated`"
