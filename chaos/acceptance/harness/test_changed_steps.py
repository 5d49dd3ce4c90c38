"""A step of the last release's pages is changed only where today's changelog asks for it."""

import runpy

import pytest
from kit import ROOT

SCRIPT = runpy.run_path(str(ROOT / ".ci/changed_steps.py"))
RELEASED = "# Changelog\n\n## 0.5.0\n\n- Give `--cap`.\n"
TODAY = "# Changelog\n\n## Unreleased\n\n### What you must do\n\n- Give `--new` instead\n  of `--old`.\n\n## 0.5.0\n\n- Give `--cap`.\n- Added later.\n"
PAGE = "$ tercet pay --old\n$ tercet read --old\n"


def apply(released, quote, changelog=TODAY):
    return SCRIPT["apply"](SCRIPT["Step"]("README.md", released, "--new", quote), PAGE, changelog, RELEASED)


def test_a_step_that_quotes_the_top_section_is_changed_wherever_it_stands():
    assert apply("--old", "Give `--new` instead of `--old`") == "$ tercet pay --new\n$ tercet read --new\n"


@pytest.mark.parametrize(
    ("released", "quote", "changelog", "why"),
    [
        ("--old", "Give `--other`", TODAY, "top section"),
        ("--old", "Added later", TODAY, "top section"),
        ("--old", "Give `--cap`", RELEASED, "own changelog"),
        ("--old", " ", TODAY, "own changelog"),
        ("--absent", "Give `--new`", TODAY, "changes nothing"),
        ("", "Give `--new`", TODAY, "changes nothing"),
    ],
    ids=["not said", "said of an earlier release", "no section since the release", "no quote", "not on the page", "no text"],
)
def test_any_other_step_is_refused(released, quote, changelog, why):
    with pytest.raises(SCRIPT["InvalidStep"], match=why):
        apply(released, quote, changelog)
