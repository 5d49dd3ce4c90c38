"""Every flag that a message or a help text advises exists on its command.

A flag in a command line (`tercet day seal --close-late`) belongs to that command. Any other belongs to a command that the same text names,
or to the command that prints the text. A file's path says which command that is, unless one of the tables below does.
"""

import functools
import re
import subprocess

from kit import ROOT, TERCET

# Code whose path does not name its command. Each of these commands must have each flag.
PRINTED_BY = {
    "node/clearing/src/schedule": ["calendar run"],
    "node/settlement/src/failure.rs": ["append", "import", "settle prepare"],
    "node/settlement/src/geo.rs": ["settle prepare", "settle cover", "settle repay"],
    "node/settlement/src/overrides.rs": ["day cut", "day seal", "session close", "settle prepare"],
    "node/settlement/src/planning": ["settle"],
    "node/cli/src/common/accepted_loss.rs": ["backup run", "backup verify", "restore drill"],
    "node/cli/src/common/anyway.rs": ["day cut", "day seal", "session close", "settle prepare"],
    "node/cli/src/common/approvals.rs": ["takeover", "access apply"],
    "node/cli/src/common/doubted.rs": ["restore drill", "restore plan"],
    "node/cli/src/common/drills": ["drill run", "restore drill"],
    "node/cli/src/common/frozen.rs": ["statement", "find"],
    "node/cli/src/common/offload_args.rs": ["serve"],
    "node/cli/src/common/replicas": ["verify"],
    "node/cli/src/common/retries.rs": ["status"],
    "node/cli/src/common/scratch.rs": ["backup verify", "restore plan", "salvage"],
    "node/cli/src/common/shell.rs": ["journal check", "recovery status"],
    "node/cli/src/common/store_args.rs": ["restore plan"],
    "node/cli/src/clearing/signing.rs": ["pack"],
    "node/cli/src/journals/safe.rs": ["read", "tail", "export"],
    "node/cli/src/recovery/abandoned.rs": ["salvage"],
    "node/iso20022/src/table": ["import", "reconcile"],
    "node/iso20022/src/text.rs": ["import", "reconcile"],
    "node/recovery/src/guide": ["takeover"],
    "node/recovery/src/restore": ["restore plan"],
    "node/recovery": ["salvage"],
    "node/src/ctl/contexts.rs": ["status"],
    "proto/src/tls": ["serve", "status"],
    "storage/src/cipher": ["serve", "inspect"],
    "node/datadir": ["serve"],
    "node/replica": ["serve"],
    "node/server": ["serve"],
    "node/service": ["serve"],
    "storage": ["serve"],
}
# Code that also puts other commands' lines together from pieces.
ASSEMBLES = {
    # `append` words a doubt itself.
    "node/clearing/src/schedule": ["calendar run"],
    "node/settlement/src/failure.rs": ["day cut"],
    "node/clearing/src/import/answer/missing.rs": ["journal create", "journal amend", "account declare"],
    "node/settlement/src/notice.rs": ["import", "deliver", "backup run", "restore plan"],
    "node/cli/src/common/advice.rs": ["takeover", "settle prepare", "recovery write-off", "policy set", "journal create"],
    "node/cli/src/common/exit.rs": ["salvage"],
    "node/cli/src/common/questions.rs": ["journal decide", "account declare"],
    "node/cli/src/journals/journal/check.rs": ["journal create"],
    "node/cli/src/recovery/failback.rs": ["member promote"],
    "node/cli/src/recovery/guide": ["recovery", "takeover", "rejoin", "salvage", "restore", "serve", "deliver", "settle"],
    "node/recovery/src/salvage/repeat.rs": ["settle"],
}
# Style sheets, and code that reads the command line.
NO_MESSAGES = ("node/program/src/html.rs", "node/src/ctl.rs", "node/src/ctl/line.rs", "node/src/ctl/hold.rs")

TOKEN = re.compile(r'''//[^\n]*|'(?:\\.|[^'\\])'|\br(#*)"(?P<raw>.*?)"\1|"(?P<text>(?:[^"\\]|\\.)*)"''', re.DOTALL)
FLAG = re.compile(r"(?<![-\w])(?<!var\()--[a-z][a-z0-9-]*")
LINE = re.compile(r"\btercet ([a-z](?:(?!tercet |, |  )[^`\n;|#])*)")


@functools.cache
def own_flags():
    """The flags of each subcommand, from the script that completes them in bash."""
    script = subprocess.run([TERCET, "completions", "bash"], capture_output=True, text=True, check=True).stdout
    paths = {"": ()}
    for parent, word, child in sorted(re.findall(r'tercet(\S*),(\S+)\)\n\s*cmd="tercet(\S+)"', script), key=lambda found: len(found[0])):
        paths[child] = (*paths[parent], word)
    return {" ".join(paths[name]): set(FLAG.findall(words)) for name, words in re.findall(r'tercet(\S+)\)\n\s*opts="(.*)"', script)}


@functools.cache
def commands():
    """The flags of each subcommand and of those below it."""
    return {name: {flag for other, flags in own_flags().items() if f"{other} ".startswith(f"{name} ") for flag in flags} for name in own_flags()}


def command_at(words):
    return next((name for name in (" ".join(words[:2]), " ".join(words[:1])) if name in commands()), None)


def listed(table, path):
    return next((names for prefix, names in table.items() if path.startswith(prefix)), [])


def printers(path):
    # The folders of node/cli/src are headings, and not commands.
    parts = re.sub(r"^node/cli/src/\w+/|\.rs$", "", path).split("/")
    return listed(PRINTED_BY, path) or [name for at in range(len(parts)) if (name := command_at(parts[at:]))][:1]


def advice(path, source):
    """Yields each advised flag, whether it exists, and its text."""
    for token in TOKEN.finditer(re.split(r"#\[cfg\(test\)\]\n.*mod tests \{", source)[0]):
        is_comment = token[0].startswith("///")
        text = token[0] if is_comment else token["raw"] or re.sub(r"\\\n\s*", "", token["text"] or "").replace("\\n", "\n")
        named = list(listed(ASSEMBLES, path))
        for line in LINE.findall(text):
            if name := command_at(line.replace("{", " {").split()):
                named.append(name)
            yield from ((flag, flag in own_flags().get(name, ()), line) for flag in FLAG.findall(line))
        for flag in [] if is_comment else FLAG.findall(LINE.sub("", text)):
            own = [flag in commands()[name] for name in printers(path)]
            yield flag, (bool(own) and all(own)) or any(flag in commands()[name] for name in named), text


def test_every_advised_flag_exists_on_its_command():
    files = [file for folder in ("node", "node/*", "proto", "storage") for file in ROOT.glob(f"{folder}/src/**/*.rs")]
    paths = [path for file in files if "/tests" not in (path := str(file.relative_to(ROOT))) and path not in NO_MESSAGES]
    found = [(path, *one) for path in paths for one in advice(path, (ROOT / path).read_text())]
    assert len(found) > 500, "the messages were not found"
    wrong = [f"{path}: {flag} in {text!r}" for path, flag, exists, text in found if not exists]
    assert not wrong, "name the command that has the flag, or list the file in PRINTED_BY:\n" + "\n".join(wrong)


def test_a_flag_of_another_command_is_noticed():
    source = 'f("give --value-date or --once"); f("run `tercet day cut --close-late`"); f("run `tercet day seal --close-late`");'
    assert [exists for _, exists, _ in advice("node/src/ctl/dev/day.rs", source)] == [False, True, False, True]


def test_a_misspelt_or_incomplete_command_is_noticed():
    source = 'f("`tercet acount limit --floor`, `tercet day sael --close-late`, `tercet account --floor`");'
    assert [exists for _, exists, _ in advice("node/src/ctl/dev/day.rs", source)] == [False] * 3
