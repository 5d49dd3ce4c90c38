"""The nodes' side of a backup: ReadLog through units, its audit, and the backup's age."""

import json

import pytest
from kit import ALONE, Client, Cluster, Pki, eventually, grant, reason_of, wait_for

TABLE = (
    grant("svc/trial", "operator", "clearing-operator", journals=["*"])
    + grant("svc/backup", "backup")
    + grant("human/auditor", "auditor")
    + grant("human/security", "security-admin")
    + ALONE
)


def whole_log(client, last, max_bytes):
    records = []
    while len(records) <= last:
        answer = eventually(lambda done=records: client.admin("ReadLog", from_index=len(done), last_index=last, max_bytes=max_bytes))
        assert sum(len(record.payload) for record in answer.records[:-1]) < max_bytes
        assert all(record.index <= answer.applied_index for record in answer.records)
        assert not answer.records or answer.previous_term == (records[-1].term if records else 0)
        records += answer.records
    assert [record.index for record in records] == list(range(last + 1))
    return [(record.term, record.tag, record.payload) for record in records]


@pytest.mark.long
def trial(dir):
    with Cluster(dir, tls=True) as cluster:
        a1, c1 = cluster["a1"], cluster["c1"]
        credentials = {who: Pki.credentials(cluster.pki.client(who)) for who in ("svc/backup", "human/auditor", "human/security")}
        backup = {node.name: Client(node.client_port, credentials=credentials["svc/backup"]) for node in cluster}
        (dir / "access.toml").write_text(TABLE)
        c1.says("access", "apply", str(dir / "access.toml"), certs="human-security")
        wait_for("the table is in force", lambda: all(reason_of(lambda n=n: n.client.admin("ReadLog")) == "PERMISSION_DENIED" for n in cluster))

        # Two units, and records after them.
        eventually(lambda: a1.client.create_journal("j"))
        for part in range(3):
            for number in range(8):
                eventually(lambda key=f"{part}-{number}": a1.client.append("j", [key], payload=key.encode() * 2_000))
            if part < 2:
                cut = eventually(lambda: a1.client.admin("CutArchive")).index
        last = a1.group().applied_index
        wait_for("c1 has purged", lambda: (group := c1.group()).archive.purged_records > cut and group.applied_index >= last)
        log = whole_log(backup["c1"], last, 20_000)
        assert log == whole_log(backup["a1"], last, 1 << 22) and sum(b"1-7" * 2_000 in payload for _, _, payload in log) == 1
        head = backup["c1"].admin("ReadLog", from_index=2**64 - 1)
        assert not head.records and not head.units and head.newest_unit.last_index == cut and head.cluster_id.hex() == c1.status().cluster_id
        assert list(backup["c1"].admin("ReadLog").units) == list(c1.client.admin("ListUnits").units)
        tallies = lambda: {(h.applied_index, h.tally) for h in (one.admin("ReadLog", from_index=last + 99) for one in backup.values())}
        wait_for("all nodes name one tally", lambda: len(eventually(tallies)) == 1)
        assert reason_of(lambda: backup["c1"].admin("ReadLog", group=1)) == "GROUP_NOT_FOUND"
        peer = Client(c1.peer, credentials=Pki.credentials(cluster.pki.dir / "a2"))
        assert reason_of(lambda: peer.admin("ReadLog")) == "PERMISSION_DENIED"

        # Each node tells of a new reader once, however often it polls.
        auditor = Client(a1.client_port, credentials=credentials["human/auditor"])

        def told():
            eventually(tallies)
            entries = [(stored.entry.key, json.loads(stored.entry.payload)) for stored in eventually(lambda: auditor.read("_audit"))]
            return [key.split("/")[0] for key, entry in entries if any(one["who"] == "svc/backup" for one in entry.get("log_reads", []))]

        wait_for("the audit names the backup", lambda: len(set(told())) == 5, pause=0.3)
        assert sorted(told()) == list("12345")

        status = lambda: json.loads(c1.command("status", "--json")[1])
        assert status()["backup"] is None and "backup" not in c1.command("status")[1]
        point = {"cluster_id": head.cluster_id, "epoch": head.epoch, "epoch_id": head.epoch_id, "interval_ms": 3_600_000}
        for other in ({"cluster_id": bytes(16)}, {"epoch": 2}):
            assert reason_of(lambda other=other: backup["c1"].admin("ReportBackup", **point | other)) == "REQUEST_MALFORMED"
        assert backup["c1"].admin("ReportBackup", age_ms=9_000_000, **point).stale
        c1.restart()
        kept = wait_for("c1 answers", c1.status)
        assert kept.backup.age_seconds >= 9_000 and any("backup is stale" in warning for warning in kept.warnings), kept
        assert "backup: STALE" in c1.command("status")[1]
        assert not eventually(lambda: backup["c1"].admin("ReportBackup", age_ms=5_000, **point)).stale
        assert status()["backup"]["stale"] is False and not any("backup" in warning for warning in status()["warnings"])

        # A takeover leaves a1 out. Fenced, it serves no log.
        cluster.kill(*list(cluster)[:4])

        def take_over():
            is_done, said = c1.command("takeover", "--plan")
            return is_done and c1.command("takeover", "--confirm", said.split("--confirm")[1].split()[0])[0]

        wait_for("the takeover", take_over, pause=0.5)
        after = eventually(lambda: backup["c1"].admin("ReadLog"))
        assert after.epoch == 2 and any(after.epoch_id) and whole_log(backup["c1"], last, 1 << 20) == log
        assert reason_of(lambda: backup["c1"].admin("ReportBackup", **point)) == "REQUEST_MALFORMED"
        a1.start()
        wait_for("a1 is fenced", lambda: reason_of(lambda: backup["a1"].admin("ReadLog")) == "FENCED", pause=0.3)
        return f"{len(log)} records"
