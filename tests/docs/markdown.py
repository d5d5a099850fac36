"""Find the command lines that a Markdown document tells its reader to run."""

import re

FENCED_BLOCK = re.compile(r"^ *```(\w*)\n(.*?)^ *```", re.DOTALL | re.MULTILINE)
OTHER_LANGUAGES = frozenset({"text", "toml", "python", "json"})
"""The labels of blocks that hold output or the contents of a file."""
PROGRAMS = "bitcraps|netsim|make|uvx?|pipx?|python3?|py|pytest|git|npm"
INLINE_COMMAND = re.compile(rf"`(bitcraps|(?:\S*[/\\])?(?:{PROGRAMS})\s[^`]+)`")
"""A program's name alone is only a mention, except that plain `bitcraps` opens the app."""


def find_commands(text: str) -> list[str]:
    """Return the lines of all `sh` blocks, followed by the commands in code spans.

    Raises:
        ValueError: A code block has no known language, so it might hide a command.
    """
    commands: list[str] = []
    for language, body in FENCED_BLOCK.findall(text):
        if language == "sh":
            commands += filter(None, map(str.strip, body.splitlines()))
        elif language not in OTHER_LANGUAGES:
            raise ValueError(f"label this block `sh` for commands or `text` for output: {body}")
    prose = FENCED_BLOCK.sub("", text)
    if indented := re.search(r"\n\n(?: {4}|\t)(.*)", prose):
        raise ValueError(f"put this indented code into a labeled block: {indented[1]}")
    return commands + [" ".join(span.split()) for span in INLINE_COMMAND.findall(prose)]
