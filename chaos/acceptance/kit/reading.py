"""Runs verbs against a node, and lists the keys that it shows."""
import json

from kit import TERCET, finished


def command(cluster, *arguments):
    return [str(TERCET), *map(str, arguments), "--endpoint", cluster.endpoints]


def tercet(cluster, *arguments, code=0):
    return finished(command(cluster, *arguments), code, timeout=120)


def keys(text):
    """Of the lines that are complete."""
    return [json.loads(line)["entry"]["key"] for line in text.split("\n")[:-1]]
