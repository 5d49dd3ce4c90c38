"""A flood of empty elements is refused undecoded, and a single entry of a large batch reads as it does among the others."""

import re
from functools import partial
from pathlib import Path

import pytest
from google.protobuf.wrappers_pb2 import BytesValue
from kit import Cluster, Refused, eventually
from kit.protocol import HOLD, POST
from kit.recovery import append, payment


def peak_bytes(node):
    return int(re.search(r"VmHWM:\s*(\d+) kB", Path(f"/proc/{node.pid}/status").read_text())[1]) << 10


def empty_elements(client, request, field, count):
    number = client.type(request).DESCRIPTOR.fields_by_name[field].number
    return bytes([number << 3 | 2, 0]) * count


def floods(node):
    client, before = node.client, peak_bytes(node)
    for method, field in {"Append": "entries", "AppendMany": "requests", "FindEntries": "references", "CreateJournal": "currencies"}.items():
        with pytest.raises(Refused) as refused:
            client.call(method, empty_elements(client, f"{method}Request", field, 2_000_000))
        assert refused.value.reason == "REQUEST_TOO_LARGE", method
    flood = empty_elements(client, "AppendRequest", "entries", 2_000_000)
    refused, booked = client.call("AppendStream", iter([flood, client.entries("j", ["after-the-flood"])]))
    assert (refused.refused.reason, len(booked.appended.receipts)) == ("REQUEST_TOO_LARGE", 1)
    # An entry of five bytes, whose account rule claims the 4 MiB of empty limits behind it.
    with pytest.raises(Refused) as refused:
        client.call("Append", b"\x12\x05\x52\x80\x80\x80\x02" + b"\x32\x00" * (2 << 20))
    assert refused.value.reason == "REQUEST_MALFORMED"
    # Among the requests of a message, a flood or a truncated one costs only itself.
    good = [client.entries("j", [key]).SerializeToString() for key in ("before-the-bad", "behind-the-bad")]
    for bad, reason in ((flood, "REQUEST_TOO_LARGE"), (flood[:20_001], "REQUEST_MALFORMED")):
        message = b"".join(BytesValue(value=request).SerializeToString() for request in (good[0], bad, good[1]))
        answers = client.call("AppendMany", message).answers
        assert [(one.refused.reason, len(one.appended.receipts)) for one in answers] == [("", 1), (reason, 0), ("", 1)]
    assert peak_bytes(node) - before < 100 << 20


def single_entries(node):
    holds = [payment(f"hold-{number}", number + 1, HOLD) for number in range(600)]
    # The second batch repeats a part of the first, so its entries and their places in the request differ.
    append(node, "j", *holds[100:300])
    receipts = append(node, "j", *holds)
    assert not eventually(partial(node.client.ask, "ListHolds", journal="j", account="A" * 65)).holds
    for number in (599, 0, 99, 100, 299, 300, 599):
        hold, receipt = holds[number], receipts[number]
        found = eventually(partial(node.client.ask, "GetEntry", journal="j", key=hold["key"]))
        (repeated,) = append(node, "j", hold)
        assert {(one.seq, one.entry_hash, one.chain_hash) for one in (found, repeated)} == {(receipt.seq, receipt.entry_hash, receipt.chain_hash)}
        append(node, "j", payment(f"post-{number}", number + 1, POST, target=receipt))


def trial(dir):
    with Cluster(dir) as cluster:
        node = cluster.leader()
        eventually(partial(node.client.create_journal, "j", accounts=["X", "Y"]))
        floods(node)
        single_entries(node)
