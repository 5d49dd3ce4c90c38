"""Appends payments to a journal with net limits."""
import json

from kit.entries import postings
from kit.reading import tercet

J = ("--journal", "j")


def payment(key, payer, payee, amount, date):
    return {"key": key, "kind": "PAYMENT", "businessDate": date, "postings": postings(payer, payee, str(amount))}


def append(cluster, lines, *how, code=0):
    file = cluster.dir / "in.ndjson"
    file.write_text("".join(json.dumps(line) + "\n" for line in lines))
    done = tercet(cluster, "append", *J, "--file", file, *how, code=code)
    return done.stdout + done.stderr
