"""Runs the Python recipes beside other callers of the same journal, and fails if either disturbs the other.

    python3 recipes_beside_others.py PROGRAM OUTPUT

PROGRAM has the Python blocks of RECIPES.md, and OUTPUT its text blocks. The others take a turn after every call of a recipe, so each state that a
recipe passes through meets them, whatever the timing.
"""

import ast
import contextlib
import io
import sys
from itertools import count
from pathlib import Path

import tercet.v1 as v1

import tercet

JOURNAL_SECONDS, OWN_SECONDS = 60, 3600
#: These lines show the others' entries, too.
SHARED_LINES = ("page ", "newest: ")


class Others:
    """They pay between the recipes' banks, and keep holds open between their turns. A turn changes no net position."""

    def __init__(self, client, journal, date):
        self.client, self.journal, self.date = client, journal, date
        self.keys, self.open, self.turns = (f"other-{number}" for number in count()), [], 0

    def take_turn(self):
        kinds = [("ICBK", "BKCH", "CNY", None), ("BKCH", "ICBK", "CNY", OWN_SECONDS)]
        kinds += [("DEALER", "BKCH", "USD", None), ("DEALER", "BKCH", "USD", OWN_SECONDS)]
        holds = [tercet.hold(next(self.keys), self.date, payer, payee, 100, code, timeout_seconds=own) for payer, payee, code, own in kinds]
        self.client.append(self.journal, *holds)
        listed = self.client.list_holds(v1.ListHoldsRequest(journal=self.journal)).holds
        times = {one.key: (one.times_out_at_us - one.recorded_at_us) // 10**6 for one in listed}
        assert [times.get(hold.key) for hold in holds] == [JOURNAL_SECONDS, OWN_SECONDS] * 2, f"the others' holds have the time-outs {times}"
        posts = [tercet.post_hold(next(self.keys), self.date, hold) for hold in holds[:2]]
        self.client.append(self.journal, *posts, *(tercet.void_hold(next(self.keys), self.date, hold) for hold in self.open))
        self.open = holds[2:]
        self.turns += 1


class Interleaved:
    """A client after each of whose calls the others take a turn."""

    def __init__(self, client, others):
        self.client, self.others, self.close = client, others, client.close

    def __getattr__(self, name):
        def call(*arguments, **named):
            try:
                return getattr(self.client, name)(*arguments, **named)
            finally:
                # A refusal must not be taken for the recipe's own.
                try:
                    self.others.take_turn()
                except tercet.TercetError as error:
                    raise AssertionError(f"another caller has failed after {name}: {error}") from error

        return call


def own_lines(text):
    return [line for line in text.splitlines() if not line.startswith(SHARED_LINES)]


def main(program, output):
    statements = ast.parse(program.read_text(encoding="utf-8")).body
    # The set-up ends where the first payment gets its UETR.
    first = next(at for at, statement in enumerate(statements) if ast.unparse(statement).startswith("uetr = "))
    names, printed = {}, io.StringIO()

    def run(part):
        exec(compile(ast.Module(part, []), str(program), "exec"), names)  # noqa: S102

    run(statements[:first])
    others = Others(names["client"], names["journal"], names["date"])
    names["client"] = Interleaved(names["client"], others)
    with contextlib.redirect_stdout(printed):
        run(statements[first:])
    assert own_lines(printed.getvalue()) == own_lines(output.read_text(encoding="utf-8")), f"beside others, the recipes print:\n{printed.getvalue()}"
    print(f"the recipes run beside {others.turns} turns of other callers")


if __name__ == "__main__":
    main(*map(Path, sys.argv[1:]))
