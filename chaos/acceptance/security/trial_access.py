"""Roles: every method for every role, journals by pattern, and a role that is taken away ends open streams."""

import ssl
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPSConnection

import grpc
import pytest
from kit import ALONE, Client, Cluster, Pki, Refused, expect_refusal, grant, is_denied, reason_of, run_tercet, succeeded, wait_for

TABLE = (
    grant("svc/reader", "reader", journals=["pay-*"])
    + grant("svc/writer", "writer", journals=["pay-*"])
    + grant("human/clearing", "clearing-operator", journals=["pay-*"])
    + grant("human/operator", "operator")
    + grant("human/security", "security-admin")
    + grant("human/auditor", "auditor")
    + grant("svc/monitor", "monitor")
    + grant("svc/backup", "backup")
    + grant("svc/limited", "writer", journals=["pay-*"], requests_per_second=20)
    + ALONE
)
HOLDERS = ["svc/reader", "svc/writer", "human/clearing", "human/operator", "human/security", "human/auditor", "svc/monitor", "svc/nobody", "svc/backup"]
LIMITED = "svc/limited"
READS = "GetJournal ListJournals GetEntry Read Tail GetBalances GetAccount ListAccounts ListHolds GetSession GetPositions StreamBalances GetDay GetStatement FindEntries ListSessions GetRange PlanSettlement".split()
OBSERVES = "WatchEvents ListEvents GetPolicy PlanTakeover GetCertificate GetAccess ListUnits GetRecovery".split()
ALL_BUT_CLIENTS = {"human/clearing", "human/operator", "human/security", "human/auditor", "svc/monitor", "svc/backup"}
# Who may call what; every other cell must be refused. A method that is in none of these fails the trial.
ALLOWED = {
    **dict.fromkeys(["GetStatus", "GetTopology"], set(HOLDERS) - {"svc/nobody"}),
    **dict.fromkeys(READS, {"svc/reader", "human/clearing", "human/auditor"}),
    **dict.fromkeys(["Append", "AppendStream", "AppendMany"], {"svc/writer", "human/clearing"}),
    "CreateJournal": {"human/clearing"},
    **dict.fromkeys(OBSERVES, ALL_BUT_CLIENTS),
    **dict.fromkeys(["ReadLog", "ReadCheckpoint", "ReportBackup"], {"svc/backup"}),
    # These take a clearing-operator of every journal, and this table has none.
    "RecordSalvage": set(),
    "ReadOldDirectory": set(),
    "SetAccess": {"human/security"},
    "UseApproval": ALL_BUT_CLIENTS,
}
OPERATES = "TransferLeader SetOperation ChangeMember ApplyTopology RaiseLevel SetPolicy Takeover AbortTakeover InjectFault HealFaults RecordDrill ReloadCertificates CutArchive WriteOffHistory RecordEnd"
ALLOWED |= dict.fromkeys(OPERATES.split(), {"human/operator"})


def outcome(client, service, method, journal):
    """The reason of a refusal, or "" if the caller was let through: an empty request is refused for what it lacks, and that is enough."""
    request = client.type(method.input_type.name)()
    for field in ("journal", "name"):
        if field in request.DESCRIPTOR.fields_by_name:
            setattr(request, field, journal)
    if method.name == "AppendMany":
        request.requests.add(journal=journal)
    message = iter([request]) if method.client_streaming else request
    try:
        answer = client.stub(service, method.name)(message, timeout=2)
        if method.server_streaming:
            for said in answer:
                return said.refused.reason if method.name == "AppendStream" else ""
        return answer.answers[0].refused.reason if method.name == "AppendMany" else ""
    except grpc.RpcError as error:
        return Refused(error).reason


def matrix(cluster, clients):
    """Every method of the client port for every holder, taken from the descriptors that the node itself gives."""
    admin = clients["human/operator"]
    cells = 0
    for service in ("Ledger", "Admin"):
        for name, method in admin.pool.FindServiceByName(f"tercet.v1.{service}").methods_by_name.items():
            assert name in ALLOWED, f"{name}: who may call it?"
            for who, client in clients.items():
                said = outcome(client, service, method, "pay-1")
                assert (said != "PERMISSION_DENIED") == (who in ALLOWED[name]), f"{who} calls {name}: {said or 'let through'}"
                cells += 1
    return cells


def declare(client):
    request = client.type("AppendRequest")(journal="pay-1")
    request.entries.add(key="cap", kind=9, business_date="2026-01-05", account=dict(account="BANK-C", role="INTERNAL"))
    return client.call("Append", request)


def journals_are_hidden(clients):
    """What is not granted is not there."""
    reader, writer = clients["svc/reader"], clients["svc/writer"]
    writer.append("pay-1", ["by-writer"])
    authors = {stored.entry.key: stored.author for stored in reader.read_appended("pay-1")}
    assert authors == {"first": "svc/nobody", "by-writer": "svc/writer"}, authors
    names = lambda client: [journal.name for journal in client.ask("ListJournals").journals]
    assert names(reader) == ["pay-1"], names(reader)
    # Nor is it in what says where the next page begins.
    page = reader.ask("ListJournals", page_size=1)
    assert [journal.name for journal in page.journals] == ["pay-1"] and not page.next_page_token, page
    # The system's journals, too: the table's own change is in the record.
    assert names(clients["human/auditor"]) == ["_audit", "pay-1", "salaries"], names(clients["human/auditor"])
    many = writer.type("AppendManyRequest")(requests=[writer.entries(name, ["by-writer"]) for name in ("salaries", "pay-1")])
    said = [answer.refused.reason for answer in writer.call("AppendMany", many).answers]
    assert said == ["PERMISSION_DENIED", ""], f"each request of a message needs its own right: {said}"
    for client, call, reason in [
        (reader, lambda: reader.read("salaries"), "JOURNAL_NOT_FOUND"),
        (writer, lambda: writer.append("salaries", ["k"]), "PERMISSION_DENIED"),
        # Who pays does not set the debit caps.
        (writer, lambda: declare(writer), "PERMISSION_DENIED"),
        (clients["human/clearing"], lambda: clients["human/clearing"].create_journal("other"), "PERMISSION_DENIED"),
    ]:
        expect_refusal(call, reason)


def a_limit_for_one(limited):
    """A caller with a limit is told so, and gets as many answers as it may."""
    began = time.monotonic()

    def ask(caller):
        done = refused = 0
        while time.monotonic() < began + 3:
            try:
                limited.append("pay-1", [f"limited-{caller}-{done}"])
                done += 1
            except Refused as refusal:
                assert refusal.reason == "RATE_LIMITED", refusal
                refused += 1
        return done, refused

    # Several at once: on a slow disk, one caller that waits for each receipt stays below the limit.
    with ThreadPoolExecutor(8) as callers:
        done, refused = map(sum, zip(*callers.map(ask, range(8))))
    assert refused and 60 <= done <= 85, f"{done} in 3 s at 20 a second, and {refused} refused"
    # Was: everything that names no journal could be asked without end.
    expect_refusal(lambda: [limited.status() for _ in range(1000)], "RATE_LIMITED")


def mistyped_names(admin, apply):
    """A name that looks like a journal's or a holder's is refused until it is confirmed. That of a journal to come gets a notice."""
    for typo, why in (
        (grant("svc/payroll", "writer", journals=["Salaries"]), 'grants[9]: "Salaries" matches no journal; is "salaries" meant?'),
        ('\n[[denied]]\nwho = "svc/Writer"\n', 'denied[0]: "svc/Writer" matches nobody who has a grant; is "svc/writer" meant?'),
    ):
        done, said = apply(TABLE + typo)
        assert not done and f"ACCESS_REFUSED: toml: {why}" in said, said
    early, notice = TABLE + grant("svc/payroll", "writer", journals=["bonuses"]), 'grants[9]: "bonuses" matches no journal'
    said = succeeded(apply(early))
    assert said.count(notice) == 1, said

    def version_of(toml):
        table = admin.admin("GetAccess")
        return table.version if table.toml == toml else None

    confirmed = early + grant("svc/pensions", "writer", journals=["pensions"]) + '\n[[denied]]\nwho = "svc/Writer"\n# intended: svc/Writer\n'
    answer = admin.admin("SetAccess", toml=confirmed, follows=wait_for("the early table", lambda: version_of(early)))
    assert list(answer.warnings) == [notice, 'grants[10]: "pensions" matches no journal'], answer
    wait_for("the confirmed table", lambda: version_of(confirmed))
    said = succeeded(apply(TABLE))
    assert "matches" not in said, said


def a_role_that_ends(cluster, clients, apply):
    """The reader's open tail ends within a second of the new table, through a follower, too."""
    reader = clients["svc/reader"]
    tail = reader.stub("Ledger", "Tail")(reader.type("TailRequest")(journal="pay-1", from_seq=1), timeout=60)
    next(tail)
    began = time.monotonic()
    apply(TABLE.replace('who = "svc/reader"', 'who = "svc/another"'))
    try:
        for _ in tail:
            pass
    except grpc.RpcError:
        pass
    took = time.monotonic() - began
    assert took < 2, f"the tail went on for {took:.1f} s"

    def read():
        # The node may cut the connection just when the call comes. Clients repeat it then.
        refusal = expect_refusal(lambda: reader.read("pay-1"))
        return refusal if refusal.code.name != "UNAVAILABLE" else None

    refusal = wait_for("the refusal", read)
    assert refusal.reason == "PERMISSION_DENIED", refusal
    return took


@pytest.mark.patient
def trial(dir):
    with Cluster(dir, tls=True) as cluster:
        credentials = {who: Pki.credentials(cluster.pki.client(who)) for who in HOLDERS}
        # Half of them through followers, which forward.
        ports = [cluster[name].client_port for name in ("c1", "b1", "a1", "a2")]
        clients = {who: Client(ports[at % 4], credentials=credentials[who]) for at, who in enumerate(HOLDERS)}
        first = clients["svc/nobody"]
        for name in ("pay-1", "salaries"):
            first.create_journal(name)
        first.append("pay-1", ["first"])

        def apply(toml, who="human/security"):
            file = dir / "access.toml"
            file.write_text(toml)
            return cluster["b1"].command("access", "apply", str(file), certs=who.replace("/", "-"))

        good, said = apply("grants = []")
        assert not good and "nobody is security-admin" in said, said
        succeeded(apply(TABLE))
        is_shut_out = lambda: reason_of(first.status) == "PERMISSION_DENIED"

        wait_for("the table is in force everywhere", lambda: is_shut_out() and all(is_denied(node, credentials["svc/nobody"]) for node in cluster))
        good, said = apply(TABLE, who="human/operator")
        assert not good and "PERMISSION_DENIED" in said, said
        cells = matrix(cluster, clients)
        journals_are_hidden(clients)
        mistyped_names(Client(cluster["b1"].client_port, credentials=credentials["human/security"]), apply)
        a_limit_for_one(Client(cluster["a2"].client_port, credentials=Pki.credentials(cluster.pki.client(LIMITED))))
        took = a_role_that_ends(cluster, clients, apply)
        a_stolen_node_is_shut_out(cluster, apply, clients["human/operator"])
        a_denial_has_to_reach_every_site(cluster, dir / "access.toml")
        operators_come_in_without_the_city(cluster)
        return f"{cells} cells of the matrix; an open tail ended {took * 1000:.0f} ms after its role"


def a_stolen_node_is_shut_out(cluster, apply, known):
    """Was: at the peer port, a denied node could still replace the access table, as if it forwarded somebody's call; and the others went on to
    ask it, so that its answers counted."""
    target = cluster["b1"]
    succeeded(apply(TABLE + '\n[[denied]]\nwho = "node/2"\n'))
    thief = Client(target.peer, credentials=Pki.credentials(cluster.pki.dir / "a2"))
    calls = {
        "SetAccess": known.type("SetAccessRequest")(toml="grants = []"),
        "ChangeMember": known.type("ChangeMemberRequest")(node="c1", change=3),
        "GetStatus": known.type("GetStatusRequest")(),
    }

    # The connection is cut once, when the table changes.
    for method in calls:
        wait_for(f"{method} is refused", lambda: reason_of(lambda: thief.call(method, calls[method], service="Admin")) == "PERMISSION_DENIED")
    thief.close()

    operator = Pki.credentials(cluster.pki.dir / "human-operator")
    others = [Client(node.client_port, credentials=operator) for node in cluster if node.name != "a2"]

    def is_lost():
        leading = [group for other in others for group in other.status().groups if group.role == "leader"]
        heard = [replica for group in leading for replica in group.replicas if replica.node == "a2"]
        return heard and all(not replica.HasField("last_contact_ms") or replica.last_contact_ms > 3000 for replica in heard)

    wait_for("nobody hears a2", is_lost)


def scraped(node, who):
    """The status code of the metrics page."""
    certs = node.cluster.pki.dir / who.replace("/", "-")
    context = ssl.create_default_context(cafile=certs / "node-ca.pem")
    context.load_cert_chain(certs / "cert.pem", certs / "key.pem")
    with closing(HTTPSConnection("127.0.0.1", node.metrics, context=context, timeout=20)) as connection:
        connection.request("GET", "/metrics")
        return connection.getresponse().status


def a_denial_has_to_reach_every_site(cluster, file):
    """The remote site is down, and would take over with the old table. Metrics follow the table, too."""
    node, certs = cluster["b1"], cluster.pki.dir / "human-security"
    assert [scraped(node, who) for who in ("human/operator", "svc/reader", "svc/writer", "svc/nobody")] == [200, 200, 403, 403]

    def apply(toml, code):
        file.write_text(toml)
        done = run_tercet("access", "apply", file, "--endpoint", node.endpoint, "--certs", certs, code=code)
        return done.stdout + done.stderr

    before = file.read_text()
    cluster.kill("c1")
    apply(before + "# It takes nothing away.\n", 0)
    denial = before + '\n[[denied]]\nwho = "svc/reader"\n'
    assert "site west does not have it" in apply(denial, 6)
    assert scraped(node, "svc/reader") == 403
    assert "already" in apply(denial, 6)
    denial += "# It takes nothing more away, but the remote site still lacks the denial.\n"
    assert "site west does not have it" in apply(denial, 6)
    cluster["c1"].start()
    wait_for("the remote site has the table", lambda: "already" in (said := apply(denial, None)) and "in force, but" not in said)
    assert scraped(cluster["c1"], "svc/reader") == 403
    apply(before, 0)


def operators_come_in_without_the_city(cluster):
    """Was: a node that started without a leader never knew the table, and let nobody take over."""
    cluster.kill("a1", "a2", "b1", "b2")
    node = cluster["c1"]
    node.restart()

    def plans(who):
        good, said = node.command("takeover", "--plan", certs=who)
        return said if good else None

    plan = wait_for("the plan", lambda: plans("human-operator"), 40)
    assert "tercet takeover --confirm" in plan and "tercet access apply" in plan, plan
    assert not plans("svc-reader"), "the table is in force"
