"""Runs verbs against a node, and lists the keys that it shows."""
import json
import subprocess

from kit import TERCET


def command(cluster, *arguments):
    return [str(TERCET), *map(str, arguments), "--endpoint", cluster.endpoints]


def tercet(cluster, *arguments, code=0):
    done = subprocess.run(command(cluster, *arguments), capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == code, (arguments, done)
    return done


def keys(text):
    """Of the lines that are complete."""
    return [json.loads(line)["entry"]["key"] for line in text.split("\n")[:-1]]
