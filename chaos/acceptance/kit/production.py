"""A clearing journal that an operator and a writer use under TLS, with commands and with raw gRPC."""

import json
import shlex

from kit import DAY, EXIT_REFUSED, Refused, tercet_says

A, B, C = (letter * 4 + "CNBJ" for letter in "ABC")
OPERATOR, WRITER = "human/clearing.li", "svc/gateway-1"
REASON = "the board has decided"


def anyway(doubt):
    return f" --anyway={doubt} --reason '{REASON}'"


def note(key, **more):
    return {"key": key, "kind": "NOTE", **more}


def waiver(key):
    return note(key, payload=json.dumps({"reason": REASON}).encode())


def account(name, role, **more):
    return {"key": f"declare-{name.strip()}", "kind": "ACCOUNT", "account": {"account": name, "role": role, **more}}


def waivers_in(client, journal):
    """The payload of each waiver, with its author."""
    found = [stored for stored in client.read(journal) if stored.entry.key.startswith("tercet-waiver-")]
    return [{**json.loads(stored.entry.payload), "author": stored.author} for stored in found]


class Books:
    """`clients` has a client for each caller. `method` is the RPC that carries their appends."""

    def __init__(self, cluster, clients, name, method="Append"):
        self.cluster, self.clients, self.name, self.method = cluster, clients, name, method
        self.client, self.dir, self.date = clients[OPERATOR], cluster.dir / name, DAY
        self.dir.mkdir()
        (self.dir / "shares.csv").write_text(f"participant,share\n{B},1\n{C},1\n")

    def create(self, **rules):
        return self.client.ask("CreateJournal", name=self.name, business_date=self.date, currencies=[{"code": "CNY"}], **rules)

    def open(self, **choices):
        """A and B have a cap of 1,000.00, and C has the floor 0 by default."""
        self.create(**choices)
        cap = [{"currency": "CNY", "floor": -1000_00}]
        banks = [account(bank, "POSITION", participant=bank, limits=[] if bank == C else cap) for bank in (A, B, C)]
        self.append(*banks, account("HOUSE", "SETTLEMENT", participant="HOUSCNBJ"), account("fund", "INTERNAL"))
        return self

    def run(self, line, code=0, who=OPERATOR):
        certs = self.cluster.pki.dir / who.replace("/", "-")
        env = {"TERCET_ENDPOINT": self.cluster["a1"].endpoint, "TERCET_CERTS": str(certs), "TERCET_JOURNAL": self.name}
        return tercet_says(*shlex.split(line), code=code, cwd=self.dir, env=env)

    def refuses(self, line, why, code=EXIT_REFUSED, **how):
        """The command says why, and appends nothing."""
        before = self.journal().head.seq
        said = self.run(line, code, **how)
        assert why in said and self.journal().head.seq == before, said

    def request(self, *entries, **more):
        dated = [{"business_date": self.date, **entry} for entry in entries]
        return self.client.type("AppendRequest")(journal=self.name, entries=dated, **more)

    def answer(self, request, who=OPERATOR, timeout=30):
        """The outcome in the form of a stream's answer, whatever the method."""
        client, outcome = self.clients[who], self.client.type("AppendStreamResponse")
        try:
            if self.method == "AppendMany":
                return client.ask(self.method, timeout, requests=[request]).answers[0]
            if self.method == "AppendStream":
                return client.call(self.method, iter([request]), timeout)[0]
            return outcome(appended=client.call(self.method, request, timeout))
        except Refused as refusal:
            return outcome(refused={"reason": refusal.reason, "message": refusal.details, "metadata": refusal.metadata})

    def send(self, request, who=OPERATOR):
        answer = self.answer(request, who)
        assert answer.HasField("appended"), answer
        return answer.appended

    def append(self, *entries, who=OPERATOR, **more):
        return self.send(self.request(*entries, **more), who)

    def refusal(self, reason, request, who=OPERATOR):
        """The request, or the single entry, is refused and appends nothing."""
        before = self.journal().head.seq
        answer = self.answer(self.request(request) if isinstance(request, dict) else request, who)
        assert answer.refused.reason == reason and self.journal().head.seq == before, answer
        return answer.refused

    def close(self, number):
        self.append({"key": f"end-{number}", "kind": "SESSION", "session": {"number": number}}, durability_class="GEO")

    def plan(self, session=1):
        return self.client.ask("PlanSettlement", journal=self.name, session=session, reference=f"RTGS-{session}")

    def journal(self):
        return self.client.ask("GetJournal", name=self.name)

    def balance(self, name):
        return sum(int(row.balance) for row in self.client.ask("GetBalances", journal=self.name).balances if row.account == name)

    def waivers(self):
        return waivers_in(self.client, self.name)
