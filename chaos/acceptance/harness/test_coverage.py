"""Every subcommand that moves money, writes payment instructions or recovers data has a trial in .ci/run.

A new subcommand counts as one of them until it is listed here. A trial's marker `covers` is believed, because the trial fails if it is untrue.
"""

import re
import subprocess
import sys

from kit import ROOT, TERCET, finished

# A name stands for the subcommands below it, too.
NEED_NO_TRIAL = {
    # They only read, or write reports.
    *("journal list", "journal show", "read", "tail", "entry", "find", "balance", "account list", "account show", "hold list", "hold show"),
    *("export", "calendar check", "settle check", "session list", "day show", "positions", "statement", "reconcile", "prove", "pack"),
    *("health", "status", "console", "verify", "certificate", "epoch show", "backup list", "archive show", "archive verify", "inspect", "audit"),
    # They set rules, or seal what is booked.
    *("journal create", "journal amend", "account declare", "account alias", "account delegate", "account limit"),
    *("account reserve", "account freeze", "account open", "account close", "day seal"),
    # They operate a cluster that has all its data.
    *("serve", "init", "dev", "topology", "member list", "member add", "member promote", "member remove", "level", "policy", "transfer"),
    *("switchover", "evacuate", "drill", "backup forget", "archive cut", "access", "approval", "certs", "keys"),
    # They need no cluster.
    *("context", "man", "completions"),
}


def subcommands():
    """The names of all subcommands that have none below them, from the script that completes them in bash."""
    script = subprocess.run([TERCET, "completions", "bash"], capture_output=True, text=True, check=True).stdout
    pairs = re.findall(r'^\s*tercet(\S*),(\S+)\)\n\s*cmd="tercet(\S+)"', script, re.MULTILINE)
    names = {"": ()}
    for parent, word, child in sorted(pairs, key=lambda pair: len(pair[0])):
        names[child] = (*names[parent], word)
    parents = {parent for parent, _, _ in pairs}
    return {" ".join(words) for child, words in names.items() if child not in parents and "help" not in words}


def test_each_subcommand_that_matters_has_a_trial_that_is_not_long():
    command = [sys.executable, "-m", "pytest", "--collect-only", "-q", "--list-covered", "-m", "not long and not stage"]
    listed = finished(command, cwd=ROOT, timeout=None)
    covered, known = set(re.findall(r"^covers: (.*)$", listed.stdout, re.MULTILINE)), subcommands()

    excused = {listed: {name for name in known if f"{name} ".startswith(f"{listed} ")} for listed in NEED_NO_TRIAL}
    assert [listed for listed, names in excused.items() if not names] == [], "these are no subcommands"
    assert sorted(known - covered - set().union(*excused.values())) == [], "no trial of .ci/run has the marker `covers` for these"
