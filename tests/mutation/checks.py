"""Find the checks of a module, and route each through a probe that can disable it.

A check is a condition that makes a function reject its input by returning an error message, `False`
or a refusal, or by raising. Each operand of an `or` counts as a separate check. So does each
operand of an `and` that a predicate returns.

Some functions drop or filter their input without an error, which looks like any other branch. These
*filters* are listed by name, and each of their conditions is a check. That includes the operands of
an `and` that a filter stores in a variable named `is_...`.
"""

import ast
from collections.abc import Collection, Sequence
from copy import deepcopy
from dataclasses import dataclass, field
from typing import override


@dataclass
class Probe:
    """The name of the disabled check ("" for none), and the checks that have rejected something."""

    disabled: str = ""
    fired: set[str] = field(default_factory=set)

    def rejects[Value](self, check: str, value: Value) -> Value | bool:
        """Wrap a condition that rejects when true. Return `value`, or False if it is disabled."""
        if check == self.disabled:
            return False
        if value:
            self.fired.add(check)
        return value

    def accepts[Value](self, check: str, value: Value) -> Value | bool:
        """Wrap a condition that rejects when false. Return `value`, or True if it is disabled."""
        if check == self.disabled:
            return True
        if not value:
            self.fired.add(check)
        return value


def instrument(path: str, source: str, filters: Collection[str]) -> tuple[ast.Module, list[str]]:
    """Return a module's syntax tree with probe calls, and the names of its checks.

    Args:
        path: The module's path, with which each name starts.
        source: The module's code. The result needs a `Probe` in the global variable `_probe`.
        filters: The names of the functions in which every condition is a check.

    Raises:
        ValueError: The module lacks one of the `filters`, or that function has no condition.
    """
    instrumenter = _Instrumenter(path, filters)
    tree = ast.fix_missing_locations(instrumenter.visit(ast.parse(source)))
    if unused := set(filters) - instrumenter.functions:
        raise ValueError(f"{path} has no conditions in {', '.join(sorted(unused))}")
    return tree, instrumenter.checks


class _Instrumenter(ast.NodeTransformer):
    def __init__(self, path: str, filters: Collection[str]) -> None:
        self.checks: list[str] = []
        self.functions: set[str] = set()  # Those that have a check.
        self._path, self._filters = path, filters
        self._scope: list[str] = []
        self._returns_bool = [False]  # For each enclosing function.

    @property
    def _is_in_filter(self) -> bool:
        return bool(self._scope) and self._scope[-1] in self._filters

    @override
    def visit_ClassDef(self, node: ast.ClassDef) -> ast.AST:
        self._scope.append(node.name)
        self.generic_visit(node)
        self._scope.pop()
        return node

    @override
    def visit_FunctionDef(self, node: ast.FunctionDef | ast.AsyncFunctionDef) -> ast.AST:
        self._scope.append(node.name)
        self._returns_bool.append(isinstance(node.returns, ast.Name) and node.returns.id == "bool")
        self.generic_visit(node)
        self._returns_bool.pop()
        self._scope.pop()
        return node

    @override
    def visit_AsyncFunctionDef(self, node: ast.AsyncFunctionDef) -> ast.AST:
        return self.visit_FunctionDef(node)

    @override
    def visit_If(self, node: ast.If) -> ast.AST:
        self.generic_visit(node)
        if not node.orelse and _is_rejecting_branch(node.body, node.test):
            node.test = self._split(node.test, rejects=True)
        elif self._is_in_filter:
            leaves = isinstance(node.body[-1], ast.Return | ast.Continue | ast.Break)
            rejects = leaves or _appends_message(node.body[-1]) or _reads_as_rejection(node.test)
            node.test = self._split(node.test, rejects=rejects)
        return node

    @override
    def visit_IfExp(self, node: ast.IfExp) -> ast.AST:
        self.generic_visit(node)
        if self._is_in_filter:
            rejects = _is_rejection(node.body) or _reads_as_rejection(node.test)
            node.test = self._split(node.test, rejects=rejects)
        return node

    @override
    def visit_Assign(self, node: ast.Assign) -> ast.AST:
        self.generic_visit(node)
        match node.targets, node.value:
            case [ast.Name(id=name)], ast.BoolOp(op=ast.And()) if name.startswith("is_"):
                if self._is_in_filter:
                    node.value = self._split(node.value, rejects=False)
            case _:
                pass
        return node

    @override
    def visit_comprehension(self, node: ast.comprehension) -> ast.AST:
        self.generic_visit(node)
        if self._is_in_filter:
            node.ifs = [self._split(test, rejects=False) for test in node.ifs]
        return node

    @override
    def visit_match_case(self, node: ast.match_case) -> ast.AST:
        self.generic_visit(node)
        if self._is_in_filter and node.guard is not None:
            leaves = isinstance(node.body[-1], ast.Raise)
            node.guard = self._split(node.guard, rejects=leaves)
        return node

    @override
    def visit_Return(self, node: ast.Return) -> ast.AST:
        self.generic_visit(node)
        match node.value:
            case ast.BoolOp(op=ast.And()) if self._returns_bool[-1]:
                node.value = self._split(node.value, rejects=False)
            case ast.Compare() | ast.Call() if self._returns_bool[-1] and self._is_in_filter:
                node.value = self._split(node.value, rejects=False)
            case _ if self._is_in_filter:
                pass
            case ast.IfExp(body=ast.Constant(value=None), orelse=other) if _is_rejection(other):
                node.value.test = self._split(node.value.test, rejects=False)
            case ast.IfExp(body=other, orelse=ast.Constant(value=None)) if _is_rejection(other):
                node.value.test = self._split(node.value.test, rejects=True)
            case _:
                pass
        return node

    def _split(self, test: ast.expr, *, rejects: bool) -> ast.expr:
        """Wrap separately each operand of a condition that can cause the rejection on its own."""
        match test:
            case ast.UnaryOp(op=ast.Not(), operand=ast.BoolOp() as inner):
                return ast.UnaryOp(ast.Not(), self._split(inner, rejects=not rejects))
            case ast.BoolOp(op=op) if isinstance(op, ast.Or if rejects else ast.And):
                return ast.BoolOp(
                    op, [self._split(operand, rejects=rejects) for operand in test.values]
                )
            case _:
                return self._wrap(test, rejects=rejects)

    def _wrap(self, test: ast.expr, *, rejects: bool) -> ast.expr:
        condition = ast.unparse(_Unwrapper().visit(deepcopy(test)))
        name = f"{self._path} {'.'.join(self._scope)}: {condition}"
        duplicates = sum(check.partition(" #")[0] == name for check in self.checks)
        self.checks.append(f"{name} #{duplicates + 1}" if duplicates else name)
        self.functions.update(self._scope[-1:])
        probe = ast.Name("_probe", ast.Load())
        method = ast.Attribute(probe, "rejects" if rejects else "accepts", ast.Load())
        return ast.Call(method, [ast.Constant(self.checks[-1]), test], [])


class _Unwrapper(ast.NodeTransformer):
    """Removes the probe calls from a condition that contains other checks."""

    @override
    def visit_Call(self, node: ast.Call) -> ast.AST:
        self.generic_visit(node)
        return node.args[1] if ast.unparse(node.func).startswith("_probe.") else node


def _reads_as_rejection(test: ast.expr) -> bool:
    """Return True for a condition such as `a or b`, `size > LIMIT` or `a != b`."""
    match test:
        case ast.BoolOp(op=ast.Or()) | ast.Compare(ops=[ast.Gt() | ast.GtE() | ast.NotEq()]):
            return True
        case _:
            return False


def _appends_message(statement: ast.stmt) -> bool:
    """Return True for a statement such as `problems.append("too large")`."""
    match statement:
        case ast.Expr(value=ast.Call(func=ast.Attribute(attr="append"), args=[value])):
            return _is_rejection(value)
        case _:
            return False


def _is_rejecting_branch(body: Sequence[ast.stmt], test: ast.expr) -> bool:
    """Return True if the body of an `if` with the condition `test` rejects the input."""
    assigned_names = [node.target.id for node in ast.walk(test) if isinstance(node, ast.NamedExpr)]
    match body[-1]:
        case ast.Raise():
            return True
        case ast.Return(value=ast.Name(id=name)) if name in assigned_names:
            return True
        case ast.Return(value=value):
            reports_fault = any(
                isinstance(node, ast.Attribute) and node.attr in {"faults", "_report"}
                for statement in body
                for node in ast.walk(statement)
            )
            return reports_fault or (value is not None and _is_rejection(value))
        case _:
            return False


def _is_rejection(value: ast.expr) -> bool:
    """Return True if returning this expression means that the function rejects its input."""
    match value:
        case ast.Constant(value=constant):
            return constant is False or (isinstance(constant, str) and constant != "")
        case ast.JoinedStr():
            return True
        case ast.Call(func=ast.Name(id=name)):
            return name in {"Receipt", "Refusal", "Text"}
        case ast.Name(id=name):
            return name.startswith("_") and name.isupper()
        case _:
            return False
