"""What two trials share is in the package `kit`: no trial imports another, and no helper is copied."""

import ast
from collections import defaultdict

from kit import ACCEPTANCE

FILES = {path.relative_to(ACCEPTANCE): ast.parse(path.read_text(encoding="utf-8")) for path in sorted(ACCEPTANCE.glob("*/*.py"))}
TRIALS = [path for path in FILES if path.parts[0] != "kit"]
# A body with fewer nodes in its syntax tree is no more than a call.
SMALLEST_HELPER = 15


def imported(tree):
    """The first part of each module's name. A relative import gives the empty one."""
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            yield from (alias.name.partition(".")[0] for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            yield "" if node.level else node.module.partition(".")[0]


def test_nothing_imports_a_trial():
    forbidden = {""} | {path.stem for path in TRIALS} | {path.parts[0] for path in TRIALS}
    assert [f"{path} imports {name}" for path, tree in FILES.items() for name in imported(tree) if name in forbidden] == []


def test_a_name_is_enough_to_find_a_trial():
    names = [path.stem for path in FILES]
    assert [str(path) for path in TRIALS if names.count(path.stem) > 1] == []
    assert {path.name for path in ACCEPTANCE.glob("*.py")} == {"__main__.py", "conftest.py"}, "a trial belongs in the folder of its subject"


def test_no_helper_is_in_two_files():
    places = defaultdict(dict)
    for path, tree in FILES.items():
        for function in (node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef) and not node.name.startswith("__")):
            body = ast.Module(function.body[bool(ast.get_docstring(function)) :], [])
            if len(list(ast.walk(body))) >= SMALLEST_HELPER:
                places[ast.dump(body)][str(path)] = function.name
    assert [copies for copies in places.values() if len(copies) > 1] == []
