"""How the refusal of a computer's join request travels to that computer (PROTOCOL 15.3)."""

from node.errors import printable_line
from node.group.presence import REFUSAL_CHARS_MAX, Answer
from node.texts import Text, Wording, as_clause

REFUSAL_CODES = frozenset({
    "host_moved_on", "host_left", "join_declined", "join_declined_needs_link",
    "join_link_expired", "join_lobby_full", "join_name_in_use", "join_older_game", "join_removed",
    "join_seat_contested", "receipt_closed_table", "receipt_duplicate_member", "receipt_locked",
    "receipt_removed", "receipt_table_full",
})  # fmt: skip
"""The only messages that a peer can select, so that it cannot imitate this node's own."""
LOBBY_FULL_CODE = "progress_lobby_full"
"""The code of an answer that is no refusal: the computer waits for the game to start."""


def refusal_answer(reason: Wording) -> Answer:
    """Return the answer that refuses a computer's join request."""
    clause = as_clause(reason)[:REFUSAL_CHARS_MAX]
    if isinstance(reason, str) or reason.code not in REFUSAL_CODES:
        return Answer(refusal=clause)
    name, count = reason.values.get("name"), reason.values.get("count", 0)
    assert isinstance(count, int), "a count selects the plural form"
    return Answer(refusal=clause, code=reason.code, name=(str(name),) if name else (), count=count)


def refusal_text(answer: Answer, host: str) -> Text:
    """Return the message for a refusal by the peer named `host`."""
    if answer.code not in REFUSAL_CODES:
        return Text("join_refused", {"name": host, "detail": printable_line(answer.refusal)})
    (name,) = answer.name or (host,)
    return Text(answer.code, {"host": host, "name": name, "count": answer.count})
