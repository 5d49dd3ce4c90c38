"""What the program tells people: refusals, counts, empty reads, its log, manual pages and completions."""

import json
import os
import socket
import struct
import subprocess

import pytest
from kit import DAY, TERCET, Cluster, Load, create_by_command, terminate, wait_for
from kit.doors import refused
from kit.entries import payment
from kit.metrics import metric
from kit.verbs import J, append, command, keys, tercet


def refusals(cluster):
    tercet(cluster, "account", "declare", "A", *J, "--role", "customer", "--currency", "CNY", "--floor=-100.00")
    over, excess = payment("over", "A", "B", 50_000, DAY), "A would exceed its debit cap by 400.00 CNY"
    assert excess in append(cluster, [over], code=3)
    # The first posting to A is a credit.
    net = [payment("in", "B", "A", 1, DAY), payment("out", "A", "B", 50_001, DAY)]
    assert excess in append(cluster, net, "--net-limits", code=3)
    assert excess in append(cluster, [over], "--record-refusals", code=6)
    # Released packs and exports have this text.
    assert "metadata `short_by` says by how many minor units" in tercet(cluster, "read", *J).stdout
    assert '"over" already belongs to a different entry, seq 7' in append(cluster, [payment("over", "A", "B", 1, DAY)], code=3)
    assert "`tercet account limit`" in tercet(cluster, "account", "declare", "A", *J, "--role", "customer", "--currency", "CNY", "--floor=-200.00", code=3).stderr
    assert "--no-sessions" in tercet(cluster, "positions", *J, code=3).stderr


def another_run_books_meanwhile(cluster):
    first, second = (payment(key, "B", "C", 1, DAY) for key in ("first", "second"))
    line = command(cluster, "append", *J, "--file", "-", "--batch", "1")
    with subprocess.Popen(line, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as slow:
        print(json.dumps(first), file=slow.stdin, flush=True)
        wait_for("the first entry", lambda: "first" in keys(tercet(cluster, "read", *J).stdout))
        assert "1 appended, 1 known already" in append(cluster, [first, second])
        assert "1 appended, 1 known already" in slow.communicate(json.dumps(second), timeout=60)[0]


def empty_range(cluster):
    done = tercet(cluster, "read", *J, "--from", 19)
    assert not done.stdout and "from seq 19: its last entry is seq 9" in done.stderr, done
    assert "--to 2 is before --from 3" in tercet(cluster, "read", *J, "--from", 3, "--to", 2).stderr


def unbooked_entries(cluster):
    """A refused request does not pass its own entries off as booked."""
    for kind, relation, follower, sides in (("PAYMENT", "REVERSES", "REVERSAL", "ED"), ("HOLD", "POSTS", "POST", "DE")):
        receipt = json.loads(append(cluster, [payment(kind, "D", "E", 100, DAY) | {"kind": kind}], "--json"))
        link = {"key": kind, "relation": relation, "contentHash": receipt["contentHash"]}
        first, second = (payment(f"{follower}-{number}", *sides, 100, DAY) | {"kind": follower, "link": link} for number in (1, 2))
        said = append(cluster, [first, second], code=3)
        assert "earlier" in said and "by seq" not in said, said
        assert "after this entry's earlier postings" in append(cluster, [first | {"postings": first["postings"] * 2}], code=3)
        append(cluster, [first])
        assert f"in full, by seq {int(receipt['seq']) + 1}" in append(cluster, [payment("other", "D", "E", 1, DAY), second], code=3)


def reset_handshake(cluster):
    node = cluster["b1"]
    with socket.create_connection(("127.0.0.1", node.client_port)) as line:
        line.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        line.sendall(b"\x16\x03\x01")
    assert refused(node.client_port)
    told = wait_for("the refusal", lambda: [line for line in node.said().splitlines() if "certificate is not accepted" in line] or None)
    assert "no certificates" in told[0] and metric(cluster, node, "refused_tls") == 1, told


def clean_stop(cluster):
    cluster.leader().client.create_journal("load")
    load = Load(cluster, "load", clients=4)
    wait_for("load", lambda: load.acknowledged > 20)
    codes = terminate(*cluster)
    load.stop()
    assert set(codes) == {0}
    assert [line for node in cluster for line in node.said().splitlines() if " ERROR " in line] == []


@pytest.mark.long
def trial(dir):
    with Cluster(dir, tls=True) as cluster:
        os.environ["TERCET_CERTS"] = str(cluster.pki.dir / "svc-trial")
        create_by_command(cluster.endpoints, "j", accounts="BCDE")
        for check in (refusals, another_run_books_meanwhile, empty_range, unbooked_entries, reset_handshake, clean_stop):
            check(cluster)


def test_bash_completes_a_name_with_spaces(dir):
    (dir / "day one.ndjson").touch()
    script = '. <("$0" completions bash); COMP_WORDS=(tercet append --file day); COMP_CWORD=3; _tercet tercet day --file; printf "%s\\n" "${COMPREPLY[@]}"'
    assert subprocess.check_output(["bash", "-c", script, TERCET], cwd=dir, text=True) == "day one.ndjson\n"


def test_manual_pages_have_variables_and_whole_examples(dir):
    subprocess.run([TERCET, "man", dir], check=True)
    page, _, variables = (dir / "tercet-read.1").read_text().partition(".SH ENVIRONMENT")
    assert "\n.nh\n" in page and "\n.nf\n  tercet read" in page
    assert all(f"TERCET_{name}" in variables for name in ("ENDPOINT", "CERTS", "JOURNAL", "LOG")) and "BACKUP_URL" not in variables
    assert "TERCET_BACKUP_URL" in (dir / "tercet.1").read_text()
