"""The comparison of a runbook with real output accepts what varies between runs, and nothing else."""

import pytest
from kit.runbooks import Block, Call, assert_shown, blocks, compared_by_trials, shows

PRINTED = """tercet: warning: it is slow
history 2654a36f-93dab9bae8df: salvaged at 2027-01-03T13:20:05.125606Z
c1    c     candidate  12    118         18       18    -  up
2 lost entries are back
"""
HISTORY = "history 5f0c1a2b-9e8d7c6b5a49: salvaged at 2026-01-05T09:00:00Z\n"
ROW = "c1  c  follower  1  18  18  18  -  up\n"
COUNT = "2 lost entries are back\n"


def test_only_true_output_passes() -> None:
    # Whole lines, in their order, with marked gaps.
    for shown in (HISTORY + ROW + COUNT, f"{HISTORY}...\n{COUNT}", f"...\n{ROW}...\n"):
        assert shows(shown, PRINTED), shown
    gaps = [HISTORY + COUNT, HISTORY + ROW, ROW + COUNT]
    untrue = ["3 lost entries are back\n", "2 lost entries\n", ROW.replace("follower", "leader"), "tercet: warning: it is fast\n", COUNT + ROW]
    for shown in gaps + [f"...\n{lines}...\n" for lines in untrue]:
        assert not shows(shown, PRINTED), shown

    # No output escapes the comparison.
    assert blocks("```sh\na\n```\n\n```sh\nb\n```\n\n```text\nc\n```\n") == [Block("a\n", None), Block("b\n", "c\n")]
    with pytest.raises(AssertionError, match="not directly below"):
        blocks("```sh\na\n```\n\nIt prints:\n\n```text\nc\n```\n")
    with pytest.raises(AssertionError, match="shows nothing"):
        shows("...\n", PRINTED)

    # Output counts only for the same command.
    call = Call("0", ["takeover", "--plan", "--endpoint", "127.0.0.1:7205"], "")
    assert call.is_in(Block("tercet takeover --endpoint c1:7201 --plan    # --abort comes later\n", None))
    for other in ("takeover --confirm HASH", "takeover --plan --accept-loss 0:499", "failback --plan"):
        assert not call.is_in(Block(f"tercet {other}\n", None))


def test_trials_compare_the_block_that_they_name() -> None:
    named = compared_by_trials()
    assert named
    for block in named:
        assert_shown(block.commands, block.output)
        with pytest.raises(AssertionError, match="but tercet has printed"):
            assert_shown(block.commands, PRINTED)
    for words in ("tercet takeover", "no such command"):
        with pytest.raises(AssertionError, match="blocks of the runbooks"):
            assert_shown(words, PRINTED)
