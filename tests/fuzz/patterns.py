"""Find the regular expressions of the product and its HTTP libraries, and texts that match them."""

import ast
import re
import sys
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path
from random import Random
from re import _compiler, _parser  # type: ignore[attr-defined]
from typing import Any, NamedTuple

ROOT = Path(__file__).parents[2]
PACKAGES = ("consensus", "transport", "node")
LIBRARIES = ("h11.", "websockets.")
"""They match their patterns at one position, and never search with them."""
GUARDED = {"h11._readers.header_field_re", "h11._readers.chunk_header_re"}
"""They are quadratic in a run of blanks, so `transport.http` limits such runs."""
METHODS = {"match", "fullmatch", "search", "sub", "subn", "split", "findall", "finditer"}
EXAMPLES = 12
ALPHABET = " a0A.-\t"
"""The characters that are tried for a class, besides those that it names."""


class PatternUse(NamedTuple):
    place: str
    pattern: re.Pattern[Any]
    method: str

    def run(self, text: str) -> None:
        method = self.method if self.method in {"match", "fullmatch", "search"} else "findall"
        is_text = isinstance(self.pattern.pattern, str)
        getattr(self.pattern, method)(text if is_text else text.encode("latin-1"))


def pattern_uses() -> Iterator[PatternUse]:
    """Yield each use of a pattern that is a literal or a global, and the libraries' patterns."""
    for path in sorted(path for name in PACKAGES for path in (ROOT / name).rglob("*.py")):
        if re.search(r"(?m)^import re$", source := path.read_text(encoding="utf-8")):
            yield from _uses_in(".".join(path.relative_to(ROOT).with_suffix("").parts), source)
    for module in sorted(name for name in sys.modules if name.startswith(LIBRARIES)):
        for name, value in vars(sys.modules[module]).items():
            if isinstance(value, re.Pattern) and f"{module}.{name}" not in GUARDED:
                yield PatternUse(f"{module}.{name}", value, "fullmatch")


def _uses_in(module: str, source: str) -> Iterator[PatternUse]:
    names = vars(import_module(module))
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Call(
                ast.Attribute(ast.Name("re"), method), [ast.Constant(str() | bytes() as text), *_]
            ):
                pattern: object = re.compile(text)
            case ast.Attribute(ast.Name(name), method):
                pattern = names.get(name)
            case _:
                continue
        if method in METHODS and isinstance(pattern, re.Pattern):
            yield PatternUse(f"{module}:{node.lineno}", pattern, method)


def examples(pattern: re.Pattern[Any]) -> set[str]:
    """Return short texts that take different paths through a pattern, also into its lookaheads."""
    tree = _parser.parse(pattern.pattern, pattern.flags)
    return {_example(tree, Random(seed)) for seed in range(EXAMPLES)}


def _example(tree: Any, rng: Random) -> str:
    text = ""
    for index, (operator, operand) in enumerate(tree):
        match operator.name:
            case "LITERAL":
                text += chr(operand)
            case "ANY" | "NOT_LITERAL" | "IN":
                items = operand if operator.name == "IN" else ()
                named = [chr(code) for kind, code in items if kind.name == "LITERAL"]
                named += [chr(span[0]) for kind, span in items if kind.name == "RANGE"]
                accepts = _compiler.compile(tree[index : index + 1]).match
                text += rng.choice([*filter(accepts, (*ALPHABET, *named[:3]))])
            case "BRANCH":
                text += _example(rng.choice(operand[1]), rng)
            case "MAX_REPEAT" | "MIN_REPEAT" | "POSSESSIVE_REPEAT":
                count = min(operand[0], 3) or int(rng.random() < 0.8)
                text += _example(operand[2], rng) * count
            case "SUBPATTERN":
                text += _example(operand[-1], rng)
            case "ASSERT" | "ASSERT_NOT" if rng.random() < 0.5:
                text += _example(operand[-1], rng)
            case "ATOMIC_GROUP":
                text += _example(operand, rng)
            case _:
                pass
    return text
