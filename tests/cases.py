"""Keep the additional seeds and sizes of a parametrized test out of `make test-all`."""

import pytest


def long_cases(*cases: object) -> list[object]:
    """Mark each case `long`. A tuple holds the values of several parameters."""
    return [
        pytest.param(*(case if isinstance(case, tuple) else (case,)), marks=pytest.mark.long)
        for case in cases
    ]
