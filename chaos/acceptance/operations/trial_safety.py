"""`tercet health`, the probe `/voter` and the checks before a change agree with what becomes of real payments."""

import os
import shutil
import urllib.error
import urllib.request
import uuid

import pytest
from kit import ALONE, CITY, Cluster, cases, eventually, free_port, named_stories, reason_of, wait_for
from kit.survivors import fenced, take_over
from kit.verdicts import CLASSES, DEGRADED, REFUSED, SAFE, UNKNOWN, becomes, command, health

PROBES = {}


def start(cluster, *names):
    for name in names:
        port = PROBES.setdefault(name, free_port())
        cluster[name].start("--ready-listen", f"127.0.0.1:{port}")


def begin(cluster):
    start(cluster, *cluster.nodes)
    cluster.whole().registered()
    eventually(lambda: cluster["a1"].client.create_journal("j"))
    becomes(cluster, SAFE)


def probe(name, path):
    try:
        return urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://127.0.0.1:{PROBES[name]}{path}", timeout=10).status
    except urllib.error.URLError as error:
        return getattr(error, "code", None)


def probes_become(name, ready, voter):
    wait_for(f"{name} answers {ready} and {voter}", lambda: (probe(name, "/ready"), probe(name, "/voter")) == (ready, voter))


def is_true_at(node, answer):
    """Real payments fare as the answer says."""
    for name, number in CLASSES.items():
        pay = lambda number=number: node.client.append("j", [uuid.uuid4().hex], durability_class=number, timeout=5)
        if answer["classes"][name]["accepted"]:
            eventually(pay)
        else:
            assert reason_of(pay) is not None, f"class {name} is accepted: {answer}"


def findings(answer):
    return {finding["node"]: finding["kind"] for finding in answer["findings"]}


def table(cluster, denied):
    file = cluster.dir / "access.toml"
    admin = '{ who = "human/sun", roles = ["security-admin"] }'
    trial = '{ who = "svc/trial", roles = ["operator", "clearing-operator"], journals = ["*"] }'
    file.write_text(f"grants = [{admin}, {trial}]\n[[denied]]\n{denied}\n{ALONE}")
    return str(file)


def losses(dir):
    """Nodes die one after the other."""
    with Cluster(dir, groups=2, tls=True, start=False) as cluster:
        begin(cluster)
        assert command(cluster, "health").stdout.startswith("SAFE: payments are accepted\n")
        assert health(cluster)["costs"][0].startswith("c1 is the only voter of site west")
        for name in cluster.nodes:
            probes_become(name, 200, 200)
        for wrong in (["--nonsense"], ["--without", "x9"], ["--without", ""], ["--context", "none"], ["--output", "xml"]):
            assert command(cluster, "health", *wrong).returncode == UNKNOWN, wrong
        for without, code in [("a1", SAFE), ("a", SAFE), ("a1,b1", SAFE), ("c1", REFUSED), ("a,b1", REFUSED), ("east", REFUSED)]:
            becomes(cluster, code, "--without", without)

        # Its leader has heard it a moment ago, and its connections stay open.
        cluster["b1"].pause()
        assert health(cluster, "--without", "a")["exit_code"] != SAFE
        cluster["b1"].resume()
        becomes(cluster, SAFE)

        cluster.kill("c1")
        answer = becomes(cluster, REFUSED, geo="unreachable")
        is_true_at(cluster["b1"], answer)
        becomes(cluster, SAFE, "--without", "c1,b2")
        start(cluster, "c1")
        becomes(cluster, SAFE)

        cluster.kill("a1", "a2")
        answer = becomes(cluster, DEGRADED, geo="accepted")
        assert findings(answer) == {"a1": "down", "a2": "down"}, answer
        assert answer["classes"]["city"]["smallest_losses"] == {"nodes": [["b1"], ["b2"], ["c1"]], "zones": ["b", "c"]}, answer
        is_true_at(cluster["b1"], answer)
        becomes(cluster, SAFE, "--without", "a")
        assert health(cluster, "--without", "b1")["exit_code"] != SAFE
        admin, serial = cluster.pki.client("human/sun").name, cluster["b2"].status().certificate.serial
        for denied in ('who = "node/3"', 'who = "node/5"', f'who = "node/4"\nserial = "{serial}"'):
            done, said = cluster["b1"].command("access", "apply", table(cluster, denied), certs=admin)
            assert not done and "ACCESS_REFUSED" in said and "would stop payments" in said, said
        harmless = table(cluster, 'who = "node/4"\nserial = "0a"\n[[denied]]\nwho = "node/1"')
        cluster["b1"].says("access", "apply", harmless, certs=admin)
        is_true_at(cluster["b1"], becomes(cluster, DEGRADED))
        # A stolen key can be locked out at the price of payments.
        # Whether c1 still gets the table that denies it is a race.
        said = cluster["b1"].command("access", "apply", table(cluster, 'who = "node/5"'), "--force", certs=admin)[1]
        assert "the access table is version" in said, said
        becomes(cluster, REFUSED, geo="no_leader")

        cluster.kill("b1")
        is_true_at(cluster["b2"], becomes(cluster, REFUSED, geo="no_quorum"))
        assert health(cluster, "--without", "a1")["exit_code"] == REFUSED
        assert command(cluster, "status").returncode == 0
        probes_become("b2", 503, 503)
        cluster.kill("b2", "c1")
        assert health(cluster, "--timeout", "1")["verdict"] == "unknown"


def behind(dir):
    """A voter answers its leader over a line that is too thin for the log. Then it is replaced, and is a learner for a while."""
    with Cluster(dir, lines=[(name, "b2") for name in ("a1", "a2", "b1", "c1")], start=False) as cluster:
        begin(cluster)
        cluster.shape_lines(rate=100_000)
        for batch in range(160):
            eventually(lambda batch=batch: cluster["a1"].client.append("j", [f"k{batch}-{n}" for n in range(2)], payload=os.urandom(60_000)))
        wait_for("b2 is behind", lambda: findings(health(cluster)) == {"b2": "behind"})
        becomes(cluster, SAFE, "--without", "a1")
        assert health(cluster, "--without", "a")["exit_code"] == REFUSED
        assert "could not go on" in cluster["b1"].refuses("evacuate", "a", "--dry-run")
        probes_become("b2", 200, 503)
        cluster.shape_lines(rate=None)
        becomes(cluster, SAFE)
        probes_become("b2", 200, 200)

        cluster.kill("b2")
        shutil.rmtree(cluster["b2"].dir)
        wait_for("b2 is replaced", lambda: cluster["a1"].command("member", "replace", "b2")[0])
        start(cluster, "b2")
        wait_for("b2 has caught up", lambda: findings(health(cluster)) == {"b2": "no_vote"})
        probes_become("b2", 200, 503)
        assert health(cluster)["exit_code"] != SAFE and health(cluster, "--without", "a")["exit_code"] != SAFE
        wait_for("b2 is promoted", lambda: cluster["a1"].command("member", "promote", "b2")[0])
        becomes(cluster, SAFE)
        probes_become("b2", 200, 200)


def unpaid(dir):
    """What would stop payments is told before anybody pays."""
    with Cluster(dir, start=False) as cluster:
        begin(cluster)
        assert command(cluster, "evacuate", "a").returncode == 0
        assert health(cluster, "--without", "b1")["exit_code"] == REFUSED
        assert command(cluster, "switchover", "--to", "a").returncode == 0
        becomes(cluster, SAFE, "--without", "b1")

        cluster.kill("b2")
        full = cluster.dir / "full.toml"
        full.write_text(f"{cluster.toml('b2')}[limits]\ndisk_reserve_bytes = {1 << 60}\n")
        cluster["b2"].start(topology=full)
        wait_for("b2 is full", lambda: findings(health(cluster)) == {"b2": "takes_no_entries"})
        assert "takes no entries" in cluster["a1"].refuses("transfer", "--to", "b2")
        cluster.kill("b2")
        start(cluster, "b2")
        becomes(cluster, SAFE)

        adaptive = ("policy", "set", "--geo", "adaptive", "--degrade-after-ms")
        assert command(cluster, *adaptive, "60000", "--budget-seconds", "600").returncode == 0
        becomes(cluster, REFUSED, "--without", "c1")
        assert command(cluster, *adaptive, "200", "--budget-seconds", "5").returncode == 0
        becomes(cluster, SAFE, "--without", "c1")
        cluster.kill("c1")
        is_true_at(cluster["b1"], becomes(cluster, DEGRADED, geo="as_city"))
        is_true_at(cluster["b1"], becomes(cluster, REFUSED, geo="budget_spent"))


def takeover(dir):
    """Class geo goes without the remote site; then that site goes without the city."""
    with Cluster(dir, tail='[durability]\ngeo_regime = "adaptive"\ndegrade_after_ms = 2000\n', start=False) as cluster:
        begin(cluster)
        becomes(cluster, SAFE, "--without", "c1")
        cluster.kill("c1")
        is_true_at(cluster["b1"], becomes(cluster, DEGRADED, geo="as_city"))
        start(cluster, "c1")
        becomes(cluster, SAFE)
        cluster.kill(*CITY)
        becomes(cluster, REFUSED, geo="no_quorum")
        take_over(cluster["c1"])
        is_true_at(cluster["c1"], becomes(cluster, DEGRADED, geo="alone"))
        start(cluster, *CITY)
        fenced(cluster, *CITY)
        becomes(cluster, SAFE, "--without", "east")
        assert health(cluster, "--without", "c1")["exit_code"] == REFUSED
        probes_become("c1", 200, 200)
        probes_become("a1", 503, 503)
        cluster.kill("c1")
        is_true_at(cluster["a1"], becomes(cluster, REFUSED, geo="fenced"))


@pytest.mark.long
@cases("losses", "behind", "unpaid", "takeover")
def trial(dir):
    stories = named_stories(losses, behind, unpaid, takeover)
    for story in stories:
        # A cluster with TLS leaves it behind.
        os.environ.pop("TERCET_CERTS", None)
        story(dir / story.__name__)
    return ", ".join(story.__name__ for story in stories)
