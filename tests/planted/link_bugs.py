"""Planted bugs in the choice of a link's path."""

from netsim.runner.patcher import Patcher
from node.network.path_choice import PathChoice
from tests.planted.declaration import bug
from transport.link import Link


@bug("paths-only-ranked", rule="hostage", scenario="forwarder", seeds=10)
def _paths_only_ranked(patcher: Patcher) -> None:
    """A forwarder replaces a relay, and keeps a link for as long as any byte arrives."""
    patcher.patch(Link, "delay_seconds", 0.0)
    patcher.patch(PathChoice, "on_failure", lambda *_: None)
