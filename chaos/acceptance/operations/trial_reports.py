"""What auditors and monitors are told: edited reports, untested targets, restricted metrics, and a takeover that is not salvaged."""

import json
import re
import ssl
from contextlib import closing
from http.client import HTTPSConnection

import pytest
from kit import CITY, Cluster, cases, named_stories, run_tercet, succeeded, wait_for
from kit.approvals import TABLE, People, refused


def tercet(cluster, *arguments, code=0):
    return run_tercet(*arguments, "--endpoint", cluster["c1"].endpoint, code=code, cwd=cluster.dir, timeout=90)


def an_edited_page_is_detected(cluster, folder):
    page, verify = folder / "report.html", ("drill", "verify", folder / "report.json")
    assert "is the page of that report" in tercet(cluster, *verify).stdout
    original = page.read_text()
    page.write_text(original.replace(" (not tested)", ""))
    assert "is not the page" in tercet(cluster, *verify, code=5).stderr
    tercet(cluster, "drill", "verify", page, code=5)
    page.unlink()
    assert "no page was checked" in tercet(cluster, *verify).stderr
    page.write_text(original)


def reports(dir):
    with Cluster(dir) as cluster:
        cluster["a1"].client.create_journal("j")
        (dir / "drill.toml").write_text('name = "idle"\ntargets = { rto = "5s" }\nsteps = [{ do = "wait", for = "1s" }]\n')
        # A cluster that is still settling refuses the drill, which gives a report too.
        said = tercet(cluster, "drill", "run", "drill.toml", "--out", "idle", "--reason", "<b>audit", code=None)
        assert "Cluster: outside" in said.stdout and "The RTO target was not tested" in said.stdout, said
        assert "&lt;b&gt;audit" in (dir / "idle/report.html").read_text()
        an_edited_page_is_detected(cluster, dir / "idle")

        key = ("--key-command", "printf %064d 1")
        tercet(cluster, "backup", "run", "--once", "--to", dir / "backup", *key)
        drill = ("restore", "drill", "--from", dir / "backup", *key, "--json", "--rto", "1h")
        untested = json.loads(tercet(cluster, *drill, "--rpo", "1h", "--out", "restore", code=6).stdout)["not_tested"]
        assert "the whole history is only" in untested["rpo"] and not untested["rto"], untested
        assert "not_tested" not in json.loads(tercet(cluster, *drill, "--rpo", "0s", code=5).stdout)
        an_edited_page_is_detected(cluster, dir / "restore")

        tercet(cluster, "health", "--without", "nowhere", code=3)
        assert tercet(cluster, "health", "--strict", code=3).stdout.startswith("UNKNOWN: unexpected argument")
        cluster.kill(*cluster)
        assert tercet(cluster, "health", "--timeout", "200ms", code=2).stdout.startswith("NO ANSWER: ")


def metrics(node, who):
    certs = node.cluster.pki.dir / f"human-{who}"
    context = ssl.create_default_context(cafile=certs / "node-ca.pem")
    context.load_cert_chain(certs / "cert.pem", certs / "key.pem")
    with closing(HTTPSConnection("127.0.0.1", node.metrics, context=context, timeout=20)) as connection:
        connection.request("GET", "/metrics")
        answer = connection.getresponse()
        return answer.status, answer.read().decode()


def unsalvaged(node):
    return int(re.search(r"^tercet_unsalvaged_histories\S* (\d+)$", metrics(node, "li.wei")[1], re.MULTILINE)[1])


def one_approval_rejoins_the_site(cluster, people):
    def ask():
        file = people.asks("c1", "li.wei", "rejoin", "--site", "east")
        return file, [call["request"]["node"] for call in json.loads(file.read_text())["calls"]]

    file, nodes = ask()
    assert nodes == CITY, "one line for each node, however many groups there are"
    signature = people.signs(file, "wang.fang")
    does = lambda *command: people.does("c1", "li.wei", file, [signature], *command)
    for other in (("replace", "c1"), ("remove", "a1"), ("replace", "a1", "--force")):
        refused(does("member", *other), "something else was approved")
    # The state after a rejoin that was interrupted before it moved the directory.
    assert does("member", "replace", "a1")[0] and ask()[1] == CITY
    refused(does("member", "replace", "a1"), "was done")
    for name in CITY:
        for _ in range(2):
            succeeded(does("rejoin", "--data-dir", str(cluster[name].dir)))
        cluster[name].start("--join")
        if name == "a1":
            wait_for("a new request leaves a1 out", lambda: ask()[1] == CITY[1:])


def takeover(dir):
    with Cluster(dir, tls=True, groups=2) as cluster:
        people, remote = People(cluster, dir), cluster["c1"]
        operator = lambda *command: people.may("c1", "li.wei", *command)
        ask = lambda site: operator("rejoin", "--site", site, "--ask", str(dir / "unwritten"), "--reason", "why")[1]
        tercet(cluster, "journal", "create", "j", "--currency", "CNY", "--business-date", "2026-01-05", "--class", "city")
        (dir / "access.toml").write_text(TABLE + "[approvals]\ntakeover = 0\n")
        people.succeeds("a1", "sun", "access", "apply", str(dir / "access.toml"))
        for who in ("li.wei", "auditor"):
            wait_for(f"the metrics for {who}", lambda who=who: 'journal="j"' in metrics(remote, who)[1])
        assert unsalvaged(remote) == 0 and "no takeover" in ask("east")

        cluster.kill(*CITY)
        plan = json.loads(operator("takeover", "--plan", "--json")[1])["plan_hash"]
        wait_for("the takeover", lambda: operator("takeover", "--confirm", plan)[0])
        assert "nothing to rejoin" in ask("west") and "has no site" in ask("north") and not (dir / "unwritten").exists()
        one_approval_rejoins_the_site(cluster, people)
        wait_for("the failback", lambda: operator("failback")[0])
        wait_for("no node is left to rejoin", lambda: "nothing to rejoin" in ask("east"))

        def health(*arguments, word, code):
            wait_for(word, lambda: (done := tercet(cluster, "health", *arguments, code=None)).stdout.startswith(word) and done.returncode == code)

        health(word="NOT SALVAGED:", code=1)
        health("--without", "b1", word="SAFE:", code=0)
        answer = json.loads(tercet(cluster, "health", "--json", code=None).stdout)
        (history,) = answer["unsalvaged"]
        assert answer["verdict"] == "degraded", answer
        assert json.loads(tercet(cluster, "status", "--json").stdout)["unsalvaged"] == [history]
        assert tercet(cluster, "status").stdout.count(history["id"]) == 1 and unsalvaged(remote) == 1
        succeeded(operator("recovery", "write-off", history["id"], "--reason", "the disks are destroyed"))
        health(word="SAFE:", code=0)
        wait_for("the metric falls", lambda: unsalvaged(remote) == 0)
        people.succeeds("c1", "auditor", "audit", "verify")


@pytest.mark.patient
@cases("reports", "takeover", long=["takeover"])
def trial(dir):
    for story in named_stories(reports, takeover):
        story(dir / story.__name__)
