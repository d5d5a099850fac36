"""Load a tester's own strategies, invariants, player behaviors and counters from Python files.

A scenario carries the source code of its plug-ins. Workers receive that code instead of a path, so
they need no shared file system, and editing a file does not disturb a running sweep. The code is
executed again for each run, so that its global variables cannot carry state between seeds.
"""

# ruff: noqa: ANN401
# A plug-in's code can define and return anything.

import ast
import linecache
import re
import sys
import traceback
from bdb import Bdb
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, redirect_stdout
from types import ModuleType
from typing import Any

from msgspec.structs import replace

from consensus.encoding import DecodeError
from consensus.protocol.effects import Send
from netsim.byzantine.consensus_attacks import Adversary, HonestStrategy
from netsim.checkers.custom import Invariant
from netsim.checkers.invariants import InvariantViolationError
from netsim.checkers.rules import RULES
from netsim.cluster.players import Behavior
from netsim.model.determinism import PLUGIN_PREFIX, NondeterminismError
from netsim.runner.patcher import Patcher
from netsim.scenario.counters import COUNTERS, EventCounter
from netsim.scenario.parse import parse_scenario
from netsim.scenario.plugin_file import PluginError, PluginFile
from netsim.scenario.schema import Scenario, ScenarioError
from netsim.scenario.targets import EVENTS
from netsim.scenario.toml_errors import format_error
from netsim.tiers.outcome import is_interruption
from netsim.tiers.registry import Registry
from node.replica.mempool import AnyOperation

_WORD_START = re.compile(r"(?<=[a-z0-9])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z])")
_CAUGHT = (Exception, KeyboardInterrupt, NondeterminismError, SystemExit)


def attach_plugins(
    scenario: Scenario, plugins: Sequence[PluginFile], text: str = "", source: str = ""
) -> Scenario:
    """Return `scenario` with `plugins` attached, and check that every name in it is defined.

    `text` and `source` are the scenario's TOML and its name, for line numbers in error messages.

    Raises:
        PluginError: A plug-in is missing or cannot be loaded.
        ScenarioError: The scenario names an unknown strategy, behavior or counter.
    """
    by_name = {plugin.name: plugin for plugin in (*scenario.plugins, *plugins)}
    for plugin in plugins:
        if plugin.source != by_name[plugin.name].source:
            raise PluginError(f"two different plug-ins are named {plugin.name}; rename one")
    # Sorted, so that the order of the options does not affect the run.
    scenario = replace(scenario, plugins=tuple(by_name[name] for name in sorted(by_name)))
    with activate_plugins(scenario, text, source):
        return scenario


def plugin_sources(scenario: Scenario) -> dict[str, str]:
    """Return the source code of a scenario's plug-ins by file name, to send it to a worker."""
    return {plugin.name: plugin.source for plugin in scenario.plugins if plugin.source is not None}


def parse_with_sources(text: str, sources: Mapping[str, str]) -> Scenario:
    """Rebuild a scenario in a worker from its TOML and the result of `plugin_sources`."""
    plugins = tuple(PluginFile(name, source) for name, source in sources.items())
    return replace(parse_scenario(text), plugins=plugins)


def class_summaries(scenario: Scenario) -> dict[str, str]:
    """Return the first paragraph of each plug-in class's docstring, by the class's registered name.

    The plug-ins are parsed, but not executed.
    """
    return {
        _registered_name(statement.name): " ".join(docstring.partition("\n\n")[0].split())
        for source in plugin_sources(scenario).values()
        for statement in ast.parse(source).body
        if isinstance(statement, ast.ClassDef) and (docstring := ast.get_docstring(statement))
    }


def _registered_name(class_name: str) -> str:
    return _WORD_START.sub("-", class_name).lower()


@contextmanager
def activate_plugins(scenario: Scenario, text: str = "", source: str = "") -> Iterator[Registry]:
    """Execute a scenario's plug-ins, apply its `[limits]`, and yield the registry.

    Printed text goes to standard error meanwhile, because standard output carries results.
    All patches are undone on exit. See `attach_plugins` for the arguments and errors.
    """
    if scenario.plugins and scenario.tier == "process":
        raise PluginError("plug-ins need tier core or node")
    registry = Registry()
    patcher = Patcher(registry.uses)
    with ExitStack() as stack:
        stack.callback(patcher.undo)
        if scenario.plugins:
            stack.enter_context(redirect_stdout(sys.stderr))
        patcher.scale_limits(scenario.limits)
        for plugin in scenario.plugins:
            _load(plugin, registry, patcher)
        for path, reason in registry.validate(scenario):
            raise ScenarioError(format_error(text, source, path, reason) if text else reason)
        yield registry


def _load(plugin: PluginFile, registry: Registry, patcher: Patcher) -> None:
    if plugin.source is None:
        raise PluginError(f"the scenario needs the plug-in {plugin}; pass it with --plugin FILE")
    # The prefix subjects the module to the determinism guard's check of `id` and `hash`.
    module = ModuleType(PLUGIN_PREFIX + plugin.name.removesuffix(".py"))
    module.__file__ = plugin.name
    sys.modules[module.__name__] = module  # `dataclass` looks the module up.
    for path in plugin.name, Bdb().canonic(plugin.name):  # For tracebacks and for debuggers.
        linecache.cache[path] = (
            len(plugin.source),
            None,
            plugin.source.splitlines(keepends=True),
            path,
        )
    try:
        code = compile(plugin.source, plugin.name, "exec", optimize=0)
        exec(code, vars(module))  # noqa: S102  (the tester asked for this file to be run)
        is_used = hasattr(module, "patch") and module.patch.__module__ == module.__name__
        if is_used:
            module.patch(patcher)
    except _CAUGHT as error:
        if is_interruption(error):
            place = _locate(error, plugin)
            raise KeyboardInterrupt(f"interrupted while loading {place}") from error
        raise PluginError(f"cannot load the plug-in {_describe(error, plugin)}") from error
    for name, value in vars(module).items():
        is_own_class = isinstance(value, type) and value.__module__ == module.__name__
        if is_own_class and name == value.__name__ and not name.startswith("_"):
            is_used |= _register(value, plugin, registry)
        elif isinstance(value, EventCounter):
            if (
                name in {*COUNTERS, *EVENTS}
                or registry.counters.setdefault(name, value) is not value
            ):
                raise PluginError(f"{plugin}: the name {name} is taken; rename the counter")
            value.count, is_used = 0, True
    if not is_used:  # With a misspelled `patch`, every run would pass without the planted bug.
        raise PluginError(
            f"{plugin} defines no strategy, invariant, behavior, counter or function named patch"
        )
    _refuse_unused_functions(plugin, ast.parse(plugin.source))


def _refuse_unused_functions(plugin: PluginFile, tree: ast.Module) -> None:
    """Raise `PluginError` for a public function that nothing uses, such as a misspelled `patch`."""
    used = {"patch", *(node.id for node in ast.walk(tree) if isinstance(node, ast.Name))}
    for node in tree.body:
        match node:
            case ast.FunctionDef(name, decorator_list=[]) if name not in used and name[0] != "_":
                raise PluginError(
                    f"{plugin}, line {node.lineno}: nothing calls {name}; name it patch, "
                    "or start its name with an underscore"
                )


def _register(kind: type[Any], plugin: PluginFile, registry: Registry) -> bool:
    """Register the plug-in class `kind` under its name in kebab-case, and return True.

    Return False if the class is not a strategy, an invariant or a behavior.
    """
    name = _registered_name(kind.__name__)
    base: type[Any]
    entries: dict[str, type[Any]]
    if issubclass(kind, Invariant):
        base, entries, label = Invariant, registry.invariants, f"invariant {name}"
    elif issubclass(kind, Behavior):
        base, entries, label = Behavior, registry.behaviors, f"behavior {name}"
    elif hasattr(kind, "on_send") and hasattr(kind, "on_receive"):
        base, entries, label = HonestStrategy, registry.strategies, f"strategy {name}"
    else:
        if any(
            attribute.startswith("on_") or attribute == "next_operations"
            for attribute in vars(kind)
        ):
            raise PluginError(
                f"{plugin}: {kind.__name__} must inherit from Strategy, Invariant or Behavior, "
                "or have a name that starts with an underscore"
            )
        return False
    if name in entries or (base is Invariant and name in RULES):
        raise PluginError(f"{plugin}: the name {name} is taken; rename the class {kind.__name__}")
    hooks = [attribute for attribute in vars(base) if not attribute.startswith("_")]
    for attribute in dir(kind):
        # An invariant with a misspelled hook would pass every run.
        if attribute.startswith("on_") and attribute not in hooks:
            raise PluginError(
                f"{plugin}: {kind.__name__}.{attribute} is not one of the hooks {', '.join(hooks)}"
            )
    rule = name if base is Invariant else None
    registry.uses[label] = 0

    def count_use(hook: str) -> None:
        # A strategy is used only if it attacks, which `merge_results` counts. The hooks that an
        # invariant inherits check nothing.
        if base is not HonestStrategy and hook in hooks:
            registry.uses[label] += getattr(kind, hook) is not getattr(Invariant, hook, None)

    guarded = {
        hook: _guard(kind, hook, plugin, rule, count_use, registry=registry)
        for hook in ("__init__", *hooks)
    }
    entries[name] = type(kind.__name__, (kind,), guarded)
    return True


def _guard(
    kind: type[Any],
    hook: str,
    plugin: PluginFile,
    rule: str | None,
    on_call: Callable[[str], None],
    *,
    registry: Registry,
) -> Callable[..., Any]:
    """Wrap the plug-in method `kind.hook`, so that its errors are not blamed on a node.

    A failed assertion is reported as a violation of `rule`, if that is set. Any other failure is
    reported as a violation of the rule named "plugin". Each call is announced with `on_call(hook)`.
    """
    method = getattr(kind, hook)

    def guarded(self: object, *arguments: Any) -> Any:
        if registry.interruption:  # Nodes that shut down must not enter an endless loop again.
            raise KeyboardInterrupt
        on_call(hook)
        try:
            return _check_result(hook, method(self, *arguments), arguments)
        except _CAUGHT as error:
            if is_interruption(error):
                registry.on_interrupt(error)
                raise KeyboardInterrupt from error
            if isinstance(error, DecodeError) and hook == "on_receive":
                raise  # The adversary skips frames that it cannot decode.
            if isinstance(error, AssertionError) and rule is not None:
                text = f"{rule}: {str(error) or 'an assertion failed'} ({_locate(error, plugin)})"
            else:
                text = f"plugin: {kind.__name__}.{hook} failed in {_describe(error, plugin)}"
            raise InvariantViolationError(text) from error

    return guarded


def _check_result(hook: str, result: Any, arguments: Sequence[Any]) -> list[Any] | None:
    """Validate the value that a plug-in's hook returned, and return it as a list.

    Return None for a hook that must not return anything. Raise `TypeError` if the value is invalid.
    """
    if hook not in {"on_send", "on_receive", "next_operations"}:
        if result is not None:
            raise TypeError(f"it returned {result!r:.80}, but must return None; use assert")
        return None
    if not isinstance(result, Iterable):
        raise TypeError(f"it returned {result!r:.80}, but must return a list")
    items = list(result)
    for item in items:
        if hook == "next_operations":
            if not isinstance(item, AnyOperation):
                raise TypeError(f"{item!r:.80} is not an operation")
        elif not _is_valid_send(item, arguments[0]):
            raise TypeError(f"{item!r:.80} is not a Send of a nonempty frame to a node")
    return items


def _is_valid_send(send: object, adversary: Adversary) -> bool:
    match send:
        case Send(to, bytes(frame)) if frame:
            return to is None or to in range(len(adversary.context.network.hosts))
        case _:
            return False


def _describe(error: BaseException, plugin: PluginFile) -> str:
    return f"{_locate(error, plugin)}: {type(error).__name__}: {error}"


def _locate(error: BaseException, plugin: PluginFile) -> str:
    """Return the plug-in's file name, with the line in that file at which `error` arose.

    The line is the plug-in's innermost one in the traceback. It is omitted if there is none.
    """
    lines = [
        line
        for frame, line in traceback.walk_tb(error.__traceback__)
        if frame.f_code.co_filename == plugin.name
    ]
    return f"{plugin}, line {lines[-1]}" if lines else plugin.name
