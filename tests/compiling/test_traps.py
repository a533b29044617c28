"""What mypy accepts and mypyc compiles to something else."""

from __future__ import annotations

import ast
import re
from pathlib import Path

from compiling.compiler import chosen_modules, module_path

ROOT = Path(__file__).parents[2]
ONLY_INTERPRETED = ROOT / "tests/kv/data/types/test_registry.py"
"""It defines data types, which only tests marked `interpreted` use."""


def names_for_several_errors(source: str) -> list[str]:
    """Report functions that bind exceptions of two types to one name.

    mypyc gives a name one type, that of the first: the second `except` raises TypeError.
    """
    complaints = []
    for function in ast.walk(ast.parse(source)):
        if not isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
            continue
        types: dict[str, str] = {}
        for node in ast.walk(function):
            if isinstance(node, ast.ExceptHandler) and node.name and node.type:
                caught = ast.unparse(node.type)
                if types.setdefault(node.name, caught) != caught:
                    complaints.append(f"line {node.lineno}: {node.name}")
    return complaints


def test_no_compiled_function_has_one_name_for_several_errors() -> None:
    found = {
        f"{package}.{module}": names_for_several_errors(
            (ROOT / module_path(package, module)).read_text("utf-8")
        )
        for package, modules in chosen_modules(ROOT).items()
        for module in modules
    }
    assert {module: complaints for module, complaints in found.items() if complaints} == {}


def test_two_errors_of_one_name_are_found() -> None:
    source = """\
def f():
    try: g()
    except KeyError as error: pass
    try: g()
    except {} as error: pass
"""
    assert names_for_several_errors(source.format("ValueError")) == ["line 5: error"]
    assert names_for_several_errors(source.format("KeyError")) == []


def lists_in_disguise(source: str) -> list[str]:
    """Report generator expressions that are not consumed immediately.

    mypyc evaluates them eagerly, which turns incremental work into one step.
    """
    tree = ast.parse(source)
    used_up = {
        id(value)
        for node in ast.walk(tree)
        for value in (
            node.args
            if isinstance(node, ast.Call)
            else [node.value]
            if isinstance(node, ast.Starred)
            else []
        )
    }
    return [
        f"line {node.lineno}: {ast.unparse(node)}"
        for node in ast.walk(tree)
        if isinstance(node, ast.GeneratorExp) and id(node) not in used_up
    ]


def test_no_compiled_module_keeps_a_generator_expression() -> None:
    found = {
        f"{package}.{module}": lists_in_disguise(
            (ROOT / module_path(package, module)).read_text("utf-8")
        )
        for package, modules in chosen_modules(ROOT).items()
        for module in modules
    }
    assert {module: complaints for module, complaints in found.items() if complaints} == {}


def test_a_generator_expression_that_is_kept_is_found() -> None:
    assert lists_in_disguise("total = sum(n for n in numbers)") == []
    kept = "parts = (n for n in numbers)"
    assert lists_in_disguise(kept) == ["line 1: (n for n in numbers)"]


NO_NATIVE_CLASS = re.compile(r"NamedTuple|TypedDict|.*(Enum|Flag|Error|Exception)")
OPEN_CLASS = re.compile(r"mypyc_attr\(.*(allow_interpreted_subclasses=True|native_class=False)")


def closed_classes(source: str) -> set[str]:
    """Return the classes of a compiled module that interpreted classes cannot inherit from."""
    return {
        node.name
        for node in ast.parse(source).body
        if isinstance(node, ast.ClassDef)
        and not any(NO_NATIVE_CLASS.fullmatch(ast.unparse(base)) for base in node.bases)
        and not any(OPEN_CLASS.match(ast.unparse(each)) for each in node.decorator_list)
    }


def impossible_bases(source: str, closed: dict[str, set[str]]) -> list[str]:
    """Complain of interpreted classes that inherit from `closed` ones; these are by module.

    Nothing is said when such a class is defined: `TypeError` comes with its first object.
    """
    # Most files cannot have such a class, and parsing them all takes seconds.
    mentioned = re.findall(r"class \w+\([^:]*|\b\w+ as ", source)
    words = {*re.findall(r"\w+", " ".join(mentioned))}
    if all(map(words.isdisjoint, closed.values())):
        return []
    nodes = [*ast.walk(ast.parse(source))]
    names = {
        each.asname or each.name
        for node in nodes
        if isinstance(node, ast.ImportFrom)
        for each in node.names
        if each.name in closed.get(node.module or "", ())
    }
    return [
        f"line {node.lineno}: {node.name}({ast.unparse(base)})"
        for node in nodes
        if isinstance(node, ast.ClassDef)
        for base in node.bases
        if ast.unparse(base) in names
    ]


def compiled_files() -> dict[str, Path]:
    """Return the files of the compiled modules, by their full names."""
    return {
        f"{package}.{module}".replace("/", "."): ROOT / module_path(package, module)
        for package, modules in chosen_modules(ROOT).items()
        for module in modules
    }


def interpreted_files() -> list[Path]:
    others = {*compiled_files().values(), ONLY_INTERPRETED}
    return [
        path
        for room in ("rafterd", "rafter_*", "tests", "tools", "bench", "examples")
        for path in ROOT.glob(f"{room}/**/*.py")
        if path not in others
    ]


def test_no_interpreted_class_has_a_base_that_is_compiled_and_closed() -> None:
    closed = {
        name: closed_classes(path.read_text("utf-8")) for name, path in compiled_files().items()
    }
    found = {
        str(path.relative_to(ROOT)): impossible_bases(path.read_text("utf-8"), closed)
        for path in interpreted_files()
    }
    assert {path: complaints for path, complaints in found.items() if complaints} == {}


def test_a_base_that_is_compiled_and_closed_is_found() -> None:
    module = "{}class Base:\n    pass"
    source = "from package.module import Base as B\nclass Derived(B):\n    pass"
    closed = {"package.module": closed_classes(module.format(""))}
    assert impossible_bases(source, closed) == ["line 2: Derived(B)"]
    source = "from package.module import Base\nclass Derived(\n    Other, Base\n): pass"
    assert impossible_bases(source, closed) == ["line 2: Derived(Base)"]
    decorator = "@mypyc_attr(allow_interpreted_subclasses=True)\n"
    assert closed_classes(module.format(decorator)) == set()


def defaults_of(node: ast.ClassDef) -> set[str]:
    """Return the attributes that get a value in the body of a class."""
    targets = [each for line in node.body if isinstance(line, ast.Assign) for each in line.targets]
    targets += [
        line.target
        for line in node.body
        if isinstance(line, ast.AnnAssign) and "ClassVar" not in ast.unparse(line.annotation)
    ]
    return {ast.unparse(each) for each in targets} - {"__slots__"}


def open_classes(source: str) -> dict[str, set[str]]:
    """Return the defaults of the classes in a compiled module that allow interpreted subclasses."""
    if "allow_interpreted_subclasses" not in source:
        return {}
    return {
        node.name: defaults_of(node)
        for node in ast.parse(source).body
        if isinstance(node, ast.ClassDef)
        and any("allow_interpreted_subclasses" in ast.unparse(each) for each in node.decorator_list)
    }


def unseen_defaults(source: str, bases: dict[str, set[str]]) -> list[str]:
    """Complain of interpreted classes that override a default of one of the compiled `bases`.

    Compiled code reads the attribute from its place in the object, and finds the base's value.
    """
    if bases.keys().isdisjoint(re.findall(r"\w+", " ".join(re.findall(r"class [^:]*", source)))):
        return []
    return [
        f"line {node.lineno}: set {node.name}.{name} in __init__"
        for node in ast.walk(ast.parse(source))
        if isinstance(node, ast.ClassDef)
        for base in node.bases
        for name in sorted(defaults_of(node) & bases.get(ast.unparse(base), set()))
    ]


def test_no_interpreted_class_overrides_a_default_of_a_compiled_base() -> None:
    bases = {
        name: defaults
        for path in compiled_files().values()
        for name, defaults in open_classes(path.read_text("utf-8")).items()
    }
    found = {
        str(path.relative_to(ROOT)): unseen_defaults(path.read_text("utf-8"), bases)
        for path in interpreted_files()
    }
    assert {path: complaints for path, complaints in found.items() if complaints} == {}


def test_an_overridden_default_is_found() -> None:
    bases = open_classes("@mypyc_attr(allow_interpreted_subclasses=True)\nclass Base:\n    a = 0")
    source = "class Derived(Base):\n    {} = 1"
    assert unseen_defaults(source.format("a"), bases) == ["line 1: set Derived.a in __init__"]
    assert unseen_defaults(source.format("b"), bases) == []
