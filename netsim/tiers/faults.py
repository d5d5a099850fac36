"""Convert a scenario's link settings and faults to the forms that the tiers use."""

from netsim.model.network_model import Links
from netsim.scenario import schema as s


def links_of(link: s.LinkPart) -> Links:
    """Return the terms of a scenario's links as the fabric wants them."""
    return Links(
        latency=link.latency,
        loss=link.loss * 1000,
        duplication=link.duplication * 1000,
        replay=link.replay * 1000,
        reorder=link.reorder * 1000,
        corruption=link.corruption * 1000,
        stream=link.stream,
    )


def describe(fault: s.AnyFault) -> str:
    """Return a fault as one line for people."""
    fields = s.plain(fault)
    skipped = {"kind", "at", "tables", "every", "until"}
    said = [f"{k} {v}" for k, v in fields.items() if k not in skipped and v not in (None, [], ())]
    return f"{fields['kind']} {', '.join(said)}"
