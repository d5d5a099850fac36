"""The format of the table's live state: JSON merge patches (RFC 7386) to one document.

docs/api.md specifies the document. `page/net/patches.js` is the page's side.
"""

from typing import Any, TypeAlias

Json: TypeAlias = dict[str, Any]

BY_SLOT = ("players", "member_keys", "connections")
"""The lists of a `TableView` that have an entry for each player."""


def make_patch(old: Json, new: Json) -> Json:
    """Return the merge patch that turns `old` into `new`, where None is the same as absent."""
    patch: Json = {}
    if not old.keys() <= new.keys():
        patch = {key: None for key in old if key not in new}
    for key, value in new.items():
        if value is not (before := old.get(key)) and value != before:
            is_nested = isinstance(value, dict) and isinstance(before, dict)
            patch[key] = make_patch(old[key], value) if is_nested else value
    return patch


def apply_patch(old: object, patch: Json) -> Json:
    """Return `old` with a merge patch applied. Neither argument is changed."""
    new = dict(old) if isinstance(old, dict) else {}
    for key, value in patch.items():
        if value is None:
            new.pop(key, None)
        else:
            new[key] = apply_patch(new.get(key), value) if isinstance(value, dict) else value
    return new


def assemble(document: Json) -> Json:
    """Return the `PageState` in a live socket's document. A `BY_SLOT` list with gaps is a dict."""
    state = apply_patch(document, document["seat"] | {"seat": None})
    view = state["view"] | {"recent_rolls": _in_order(state["view"]["recent_rolls"])}
    for name in BY_SLOT:
        entries = {int(slot): entry for slot, entry in view[name].items()}
        view[name] = entries if max(entries) >= len(entries) else _in_order(view[name])
    return state | {"view": view, "betting_areas": _in_order(state["betting_areas"])}


def _in_order(entries: Json) -> list[object]:
    return [entries[key] for key in sorted(entries, key=int)]
