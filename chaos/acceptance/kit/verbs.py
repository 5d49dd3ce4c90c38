"""Runs verbs against all nodes of a cluster, such as those that append to the journal `j` and read it."""

import json

from kit import TERCET, finished

J = ("--journal", "j")


def command(cluster, *arguments):
    return [str(TERCET), *map(str, arguments), "--endpoint", cluster.endpoints]


def tercet(cluster, *arguments, code=0):
    return finished(command(cluster, *arguments), code, timeout=120)


def keys(text):
    """Of the lines that are complete."""
    return [json.loads(line)["entry"]["key"] for line in text.split("\n")[:-1]]


def append(cluster, lines, *how, code=0):
    file = cluster.dir / "in.ndjson"
    file.write_text("".join(json.dumps(line) + "\n" for line in lines))
    done = tercet(cluster, "append", *J, "--file", file, *how, code=code)
    return done.stdout + done.stderr
