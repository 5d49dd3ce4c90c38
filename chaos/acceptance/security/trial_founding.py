"""A cluster for real money is closed, and is founded on purpose: by `tercet init`, once, with every voter."""

import shutil
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from kit import ALONE, Cluster, cases, expect_refusal, grant, only_story, run_tercet, wait_for

REAL = {"TERCET_TRIAL": "0"}
TABLE = grant("svc/trial", "clearing-operator", "operator", journals=["*"]) + grant("svc/backup", "backup") + grant("human/security", "security-admin") + ALONE


def init(cluster, table=TABLE, *flags, certs="a1", code=0):
    """What `tercet init` says."""
    with tempfile.NamedTemporaryFile("w", dir=cluster.dir) as file:
        file.write(table)
        file.flush()
        key = ["--certs", cluster.pki.dir / certs] if cluster.pki else []
        done = run_tercet("init", "--topology", cluster["a1"].topology, "--access", file.name, *key, *flags, code=code)
    return done.stdout + done.stderr


def warnings_of(node):
    return "\n".join(status.warnings) if (status := node.status()) else ""


def assert_waits(cluster):
    """All nodes have heard each other, which is when a trial would found itself."""
    for node in cluster:
        wait_for(f"{node.name} waits", lambda node=node: "tercet init" in (said := warnings_of(node)) and "its log is empty" not in said)
    assert not any(node.status().cluster_id or node.status().trial for node in cluster)


def refused_starts(cluster):
    node = cluster["a1"]
    serve = ["serve", "--topology", node.topology, "--node", "a1"]
    assert "has no certificates" in run_tercet(*serve, "--data-dir", node.dir, env=REAL, code=2).stderr
    with tempfile.TemporaryDirectory(dir="/dev/shm") as memory:
        for part in ("log", "archive"):
            (cluster.dir / f"linked-{part}").mkdir()
            (cluster.dir / f"linked-{part}" / part).symlink_to(memory)
        for dir in (Path(memory, "new/a1"), cluster.dir / "linked-log", cluster.dir / "linked-archive"):
            said = run_tercet(*serve, "--data-dir", dir, "--certs", cluster.pki.dir / "a1", env=REAL, code=78).stderr
            assert "is on tmpfs" in said and not any(Path(memory).iterdir()), said
    assert not node.dir.exists()


def needs_a_backup(cluster):
    node, key = cluster["a1"], cluster.dir / "backup.key"
    is_safe, said = node.command("health")
    assert not is_safe and "has no backup" in said and "has no backup" in node.says("status"), said
    run_tercet("keys", "new", key)
    node.says("backup", "run", "--once", "--to", str(cluster.dir / "store"), "--key-file", str(key), certs=cluster.pki.client("svc/backup").name)
    assert "has no backup" not in node.command("health")[1]


def founded_once(dir):
    with Cluster(dir, groups=2, tls=True, start=False) as cluster:
        refused_starts(cluster)
        for node in list(cluster)[:-1]:
            node.start(env=REAL).wait_status()
        assert "a node's key" in init(cluster, certs="svc-trial", code=2)
        assert "nobody is security-admin" in init(cluster, grant("svc/trial", "monitor"), code=2)
        assert "\n  c1: " in init(cluster, TABLE, "--timeout", "1", code=1)
        cluster["c1"].start(env=REAL)
        # The word of the failed command founds nothing later.
        assert_waits(cluster)
        with ThreadPoolExecutor() as pool:
            (founded,) = set(pool.map(lambda certs: init(cluster, certs=certs), ["a1", "c1"]))
        assert cluster["b1"].status().cluster_id in founded
        cluster["b1"].client.create_journal("j")
        cluster["c1"].client.append("j", ["first"])
        cluster.pki.client("svc/prometheus")
        assert "PERMISSION_DENIED" in cluster["a1"].refuses("journal", "list", certs="svc-prometheus")
        assert init(cluster) == founded
        assert "another access table" in init(cluster, TABLE + grant("svc/prometheus", "auditor"), code=3)
        assert "not for real money" not in cluster["a1"].says("status")
        needs_a_backup(cluster)

        cluster.kill(*cluster)
        for node in cluster:
            shutil.rmtree(node.dir)
        assert_waits(cluster.start_all(env=REAL))


def without_a_table(dir):
    """A trial, or an earlier release, has founded it."""
    with Cluster(dir, tls=True) as cluster:
        cluster["a1"].client.create_journal("j")
        said = cluster["a1"].says("status")
        assert "trial: this cluster is not for real money" in said and "has no backup" not in said, said
        cluster.kill(*cluster)
        cluster.start_all(env=REAL)
        for node in cluster:
            wait_for(f"{node.name} is closed", lambda node=node: "no access table" in warnings_of(node))
        client = cluster["b1"].client
        expect_refusal(lambda: client.append("j", ["first"]), "PERMISSION_DENIED")
        expect_refusal(lambda: client.admin("SetAccess", toml=TABLE), "PERMISSION_DENIED")
        init(cluster)
        wait_for("the table is applied", lambda: cluster["b1"].command("journal", "list")[0])
        assert "svc/trial" in cluster["b1"].says("access", "show")


def without_tls(dir):
    """Nobody can sign there, so a table's approvals do not stop a takeover."""
    with Cluster(dir, tls=False, tail="[security]\ninsecure = true", start=False) as cluster:
        assert_waits(cluster.start_all(env=REAL))
        init(cluster, grant("human/ops.*", "operator") + grant("human/sec.*", "security-admin"))
        cluster["a1"].client.create_journal("j")
        cluster.kill("a1", "a2", "b1", "b2")
        refusal = expect_refusal(lambda: cluster["c1"].client.admin("Takeover"))
        assert refusal.reason != "APPROVAL_NEEDED", refusal


def forgotten_key(dir):
    """One founder lacks the key that the others have."""
    with Cluster(dir, tls=True, start=False) as cluster:
        run_tercet("keys", "new", dir / "node.key")
        for node in cluster:
            node.start(*([] if node.name == "c1" else ["--key-file", dir / "node.key"]), env=REAL)
        assert cluster["c1"].wait_exit() == 78 and "--unencrypted" in cluster["c1"].said()
        assert "\n  c1: " in init(cluster, TABLE, "--timeout", "1", code=1)
        cluster["c1"].start("--unencrypted", env=REAL)
        init(cluster)


def denied_site(dir):
    """A site that is down and denied can still take over, with the table before."""
    with Cluster(dir, tls=True, start=False) as cluster:
        cluster.start_all(env=REAL)
        init(cluster)
        cluster.kill("c1")
        (dir / "denial.toml").write_text(TABLE + '[[denied]]\nwho = "svc/stolen"\n[[denied]]\nwho = "node/5"\n')
        admin = ["--endpoint", cluster["a1"].endpoint, "--certs", cluster.pki.client("human/security")]
        for _ in range(2):
            assert "site west does not have it" in run_tercet("access", "apply", dir / "denial.toml", "--force", *admin, code=6).stderr


STORIES = {story.__name__: story for story in (founded_once, without_a_table, without_tls, forgotten_key, denied_site)}


@pytest.mark.patient
@cases(*STORIES, long=["without_tls", "forgotten_key", "denied_site"], flag="--only")
def trial(dir):
    only_story(STORIES)(dir)
