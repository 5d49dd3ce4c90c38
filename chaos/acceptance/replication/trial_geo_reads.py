"""After a crash of all nodes and the loss of the remote site, a read of class geo is complete, or is refused."""


from kit import Cluster, Refused, cases, eventually, only_story

CITY, GEO = 1, 2
KEYS = list("12345")


def start(dir, **how):
    return Cluster(dir, lines=[("a1", "c1"), ("a2", "c1")], **how)


def append_to_new_journal(cluster, durability_class):
    cluster.shape_lines(delay=0.03)
    client = cluster.leader().client
    for journal in ("read", "other"):
        eventually(lambda journal=journal: client.create_journal(journal, CITY))
    eventually(lambda: client.append("read", KEYS, durability_class=durability_class))
    return client


def restart_without_remote(cluster):
    for node in cluster:
        node.process.kill()
    for node in cluster:
        node.process.wait()
        if node.name != "c1":
            node.start()
    return cluster.leader().client


def count(client):
    return len(client.read_appended("read", durability_class=GEO))


def shown(dir):
    """What a read has shown stays readable, although it was booked as city a moment before the crash."""
    with start(dir) as cluster:
        assert count(append_to_new_journal(cluster, CITY)) == len(KEYS)
        client = restart_without_remote(cluster)
        assert eventually(lambda: count(client)) == len(KEYS)


def degraded(dir):
    """Doing without the remote site tells nothing about the receipts of an earlier leader."""
    with start(dir, tail='[durability]\ngeo_regime = "adaptive"\ndegrade_after_ms = 2000\n') as cluster:
        append_to_new_journal(cluster, GEO)
        client = restart_without_remote(cluster)
        (receipt,) = eventually(lambda: client.append("other", ["degrades"], durability_class=GEO))
        assert receipt.attestation.degraded
        try:
            answer = count(client)
        except Refused as refusal:
            answer = refusal.reason
        assert answer in (len(KEYS), "PLACEMENT_UNREACHABLE"), answer


CASES = {case.__name__: case for case in (shown, degraded)}


@cases(*CASES, long=CASES, flag="--only")
def trial(dir):
    only_story(CASES)(dir)
