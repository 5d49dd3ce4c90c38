"""The web application of release_gunicorn.py: /KEY/AMOUNT pays, and answers with the outcome. Its client is made when it is loaded."""

import json
import os

import tercet

client = tercet.Client(os.environ["NODES"], deadline=20)


def application(environ, start_response):
    _, key, amount = environ["PATH_INFO"].split("/")
    try:
        [receipt] = client.append("j", tercet.payment(key, os.environ["DATE"], "A", "B", int(amount), "CNY"))
        said = {"outcome": "booked", "seq": receipt.seq, "chain_hash": receipt.chain_hash.hex()}
    except tercet.TercetError as error:
        said = {"outcome": type(error).__name__, "message": str(error)}
    start_response("200 OK", [("Content-Type", "application/json")])
    return [json.dumps({**said, "worker": os.getpid()}).encode()]
