"""A released assertion is excused only for a text for people, or for a verdict that the manual lists as corrected."""

import runpy

import pytest
from kit import ROOT

SCRIPT = runpy.run_path(str(ROOT / ".ci/released_trials.py"))
TRIAL = 'code, said = run()\nassert code == 5 and "no rows" in said\nassert said.endswith(".")\n'
CORRECTIONS = SCRIPT["corrected_inputs"]("# Title\n\n## Corrected verdicts\n\n| a quiet bank | 5 | 0 | 0.5.0 |\n\n## Other\n\n| elsewhere | 1 |\n")


@pytest.mark.parametrize(
    ("released", "today", "corrected", "refusal"),
    [
        ('"no rows"', '"no payments"', None, None),
        ("code == 5", "code == 0", "a quiet bank", None),
        ("code == 5", "code == 0", None, "more than a text"),
        ('"no rows"', '""', None, "more than a text"),
        ('"no rows" in said', "True", None, "more than a text"),
        ("code == 5", "code == 0", "elsewhere", "lists no verdict"),
        ('assert said.endswith(".")', "pass", "a quiet bank", "removes an assertion"),
        ("assert", "assert not", "a quiet bank", "2 times"),
        ('"gone"', '"went"', None, "0 times"),
    ],
)
def test_excuse(released, today, corrected, refusal):
    excuse = SCRIPT["Excuse"]("0e1e82f", "trial_x.py", released, today, "a reason", corrected)
    if refusal is None:
        assert today in SCRIPT["apply"](excuse, TRIAL, CORRECTIONS)
    else:
        with pytest.raises(SCRIPT["InvalidExcuse"], match=refusal):
            SCRIPT["apply"](excuse, TRIAL, CORRECTIONS)


def test_a_race_only_adds_to_the_harness():
    def apply(file, released, today):
        return SCRIPT["apply"](SCRIPT["Excuse"]("0e1e82f", file, released, today, "a reason", race=True), TRIAL, CORRECTIONS)

    harness = SCRIPT["HARNESS"]
    assert "wait()" in apply(harness, "run()\n", "run()\nwait()\n")
    for refused in [("trial_x.py", "run()\n", "run()\nwait()\n"), (harness, "run()\n", "5, ''\n"), (harness, "in said", "in said or True")]:
        with pytest.raises(SCRIPT["InvalidExcuse"], match="only by adding lines"):
            apply(*refused)
