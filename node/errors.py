"""Errors whose message is shown to the person who runs the node."""


class OperatorError(Exception):
    """An error in the configuration, files or environment. Its message is shown to the user."""


class LeftTableError(OperatorError):
    """Raised when a node exits normally because its member has left the table."""

    def __init__(self, table: str) -> None:
        """Build the message for the table named `table`."""
        super().__init__(
            f"you have left {table!r} permanently and the table continues without you; "
            "this node is no longer needed"
        )


NODE_ENDED = "the node has stopped; see its terminal or `node.log` for the reason"


class NodeEndedError(OperatorError):
    """Raised in a client when its node has stopped. Only the node's own output has the reason."""

    def __init__(self) -> None:
        """Use a fixed message that refers to the node's terminal and log."""
        super().__init__(NODE_ENDED)
