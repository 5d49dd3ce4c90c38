"""Runs `tercet` and other programs to their end, and checks their exit codes."""

import json
import subprocess

from kit.entries import ACCOUNTS, declaration
from kit.protocol import DAY
from kit.surroundings import TERCET


def finished(command, code=0, stdin=None, timeout=240, **how):
    """Runs a program, whose exit code must be `code`, or in `code` if that is a tuple. None allows any."""
    command = list(map(str, command))
    done = subprocess.run(command, input=stdin, capture_output=True, encoding="utf-8", timeout=timeout, check=False, **how)
    is_expected = code is None or done.returncode in (code if isinstance(code, tuple) else (code,))
    assert is_expected, f"{command}: exit code {done.returncode}\n{done.stdout[-20_000:]}{done.stderr[-20_000:]}"
    return done


def run_tercet(*arguments, code=0, **how):
    return finished([TERCET, *arguments], code, **how)


def tercet_says(*arguments, **how):
    """Standard output, and then standard error."""
    done = run_tercet(*arguments, **how)
    return done.stdout + done.stderr


def create_by_command(endpoint, journal, *flags, accounts=ACCOUNTS, currencies=("CNY",), date=DAY, durability_class="city"):
    """Makes a journal like `Client.create_journal`, by this release's commands. `flags`, such as --certs, go to both of them."""
    named = [word for code in currencies for word in ("--currency", code)]
    settings = [*named, "--business-date", date, "--no-sessions", "--class", durability_class]
    run_tercet("journal", "create", journal, *settings, "--endpoint", endpoint, *flags)
    if lines := "".join(json.dumps(declaration(name, currencies, date)) + "\n" for name in accounts):
        run_tercet("append", "--journal", journal, "--file", "-", "--endpoint", endpoint, *flags, stdin=lines)


def json_lines(text):
    return [json.loads(line) for line in text.splitlines()]


def succeeded(outcome):
    """The output in a pair like that of `Node.command`, which must tell of success."""
    done, said = outcome
    assert done, said
    return said
