"""Convert a scenario's link settings and faults to the forms that the tiers use."""

from netsim.scenario import schema as s

VERSION_RESTART_MS = 300
"""Time that a node needs to restart as another protocol version."""
VERSION_SEED_LABEL = "dialect"
"""Seeds the random choices of a version fault. Another label would change every such run."""


def describe_fault(fault: s.AnyFault) -> str:
    """Return a one-line description of a fault.

    The description is hashed into the trace, so changing it changes the digests of replay tokens.
    """
    fields = s.to_dict(fault)
    skipped = {"kind", "at", "tables", "every", "until"}
    settings = [
        f"{k} {v}" for k, v in fields.items() if k not in skipped and v not in (None, [], ())
    ]
    return f"{fields['kind']} {', '.join(settings)}"
