"""Appends payments to a journal with net limits."""
import json

from kit.reading import tercet

DATE, NEXT_DATE = "2026-01-05", "2026-01-06"
J = ("--journal", "j")


def payment(key, payer, payee, amount, date):
    postings = [{"account": account, "side": side, "amount": str(amount), "currency": "CNY"} for account, side in [(payer, "DEBIT"), (payee, "CREDIT")]]
    return {"key": key, "kind": "PAYMENT", "businessDate": date, "postings": postings}


def append(cluster, lines, *how, code=0):
    file = cluster.dir / "in.ndjson"
    file.write_text("".join(json.dumps(line) + "\n" for line in lines))
    done = tercet(cluster, "append", *J, "--file", file, *how, code=code)
    return done.stdout + done.stderr
