"""Ask the nodes of a `Cluster` on their local sockets."""

from contextlib import suppress
from typing import Any

import trio

from node.control.control_socket import query_node
from node.control.requests import GetView
from node.errors import OperatorError
from node.views.table import TableView
from tests.harness.unattended import Cluster
from tests.node.processes import wait_until


def call(cluster: Cluster, number: int, request: Any) -> Any:
    return trio.run(query_node, cluster.data_dir(number).root, request)


def views(cluster: Cluster, *numbers: int) -> list[TableView]:
    """Return the views of these nodes, or none if one of them is between two tables."""
    with suppress(OperatorError):
        return [call(cluster, number, GetView()) for number in numbers]
    return []


def wait_for_votes(cluster: Cluster, *numbers: int) -> None:
    """Wait until these nodes are healthy validators of one table."""

    def have_votes() -> bool:
        seen = views(cluster, *numbers)
        is_one_table = len({view.chain for view in seen}) == 1
        are_healthy = all(cluster.health(number) == "healthy" for number in numbers)
        return is_one_table and are_healthy and all(view.own.votes for view in seen)

    wait_until(have_votes)
