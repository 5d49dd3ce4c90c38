"""Clearing's rules bind every caller: five nodes with TLS, the shipped access table, and journals made as the manual advises."""

import json
import re
import subprocess
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from xml.etree import ElementTree

import pytest
from kit import DAY, EXIT_IN_PART, EXIT_REFUSED, NEAR_RTT_MS, ROOT, TERCET, Client, Cluster, Pki, expect_refusal, is_denied, postings, wait_for
from kit.iso_messages import agent

A, B, C, D = (letter * 4 + "CNBJ" for letter in "ABCD")
OPERATOR, WRITER = "human/clearing.li", "svc/gateway-1"
UETR = "7e2ce700-0000-4000-8000-000000000001"


def declaration(account, role, participant="", **more):
    return {"key": f"declare-{account}", "kind": "ACCOUNT", "account": {"account": account, "role": role, "participant": participant, **more}}


def message(kind, root, number, transaction):
    header = f"<MsgId>M{number}</MsgId><CreDtTm>{DAY}T09:00:00</CreDtTm><NbOfTxs>1</NbOfTxs><IntrBkSttlmDt>{DAY}</IntrBkSttlmDt>"
    return f'<Document xmlns="urn:iso:std:iso:20022:tech:xsd:{kind}"><{root}><GrpHdr>{header}</GrpHdr>{transaction}</{root}></Document>'


def pacs008(payer=A, number=1):
    ids = f"<PmtId><EndToEndId>E1</EndToEndId><TxId>T{number}</TxId><UETR>{UETR}</UETR></PmtId>"
    body = f'{ids}<IntrBkSttlmAmt Ccy="CNY">100</IntrBkSttlmAmt>{agent("DbtrAgt", payer)}{agent("CdtrAgt", B)}'
    return message("pacs.008.001.08", "FIToFICstmrCdtTrf", number, f"<CdtTrfTxInf>{body}</CdtTrfTxInf>")


def pacs004():
    body = f'<RtrId>RT1</RtrId><OrgnlUETR>{UETR}</OrgnlUETR><RtrdIntrBkSttlmAmt Ccy="CNY">40</RtrdIntrBkSttlmAmt>'
    return message("pacs.004.001.09", "PmtRtr", 9, f"<TxInf>{body}{agent('InstgAgt', B)}{agent('InstdAgt', A)}</TxInf>")


class House:
    """One journal, with a folder for its files. The writer calls a follower."""

    def __init__(self, cluster, clients, name):
        self.cluster, self.clients, self.name, self.dir = cluster, clients, name, cluster.dir / name
        self.dir.mkdir()
        self.save("shares.csv", f"participant,share\n{B},1\n{C},1\n")

    def open(self, fund=0):
        self.run(f"journal create {self.name} --currency CNY --currency USD --business-date {DAY}")
        limits = [{"currency": currency, "floor": -1000_00} for currency in ("CNY", "USD")]
        banks = [declaration(account, "POSITION", account[:8], limits=limits) for account in (A, f"{A}-2", B, C, D)]
        self.append(OPERATOR, *banks, declaration("TERCET", "SETTLEMENT", "TERCET"), declaration("fund", "INTERNAL"), declaration("deposits", "TRANSIT"))
        if fund:
            self.append(OPERATOR, {"key": "deposit", "kind": "ADJUSTMENT", "postings": postings("deposits", "fund", fund)})
        return self

    def save(self, name, text):
        (self.dir / name).write_text(text, encoding="utf-8")
        return name

    def start(self, line, who=OPERATOR):
        env = {
            "TERCET_ENDPOINT": self.cluster["a1"].endpoint,
            "TERCET_CERTS": str(self.cluster.pki.dir / who.replace("/", "-")),
            "TERCET_JOURNAL": self.name,
        }
        return subprocess.run([TERCET, *line.split()], cwd=self.dir, env=env, capture_output=True, text=True, timeout=120, check=False)

    def run(self, line, who=OPERATOR, code=0):
        done = self.start(line, who)
        assert done.returncode == code, f"{line}: exit {done.returncode}\n{done.stdout}{done.stderr}"
        return done.stdout + done.stderr

    def together(self, *lines):
        with ThreadPoolExecutor() as pool:
            return list(pool.map(self.start, lines))

    def append(self, who, *entries):
        client = self.clients[who]
        return client.ask("Append", journal=self.name, entries=[{"business_date": DAY, **entry} for entry in entries]).receipts

    def refusal(self, who, *entries):
        return expect_refusal(lambda: self.append(who, *entries))

    def pay(self, key, *how):
        return self.append(WRITER, {"key": key, "kind": "PAYMENT", "postings": postings(*how)})

    def prepare(self, session=1):
        self.run(f"session close {session}")
        return self.run(f"settle prepare {session} --out rtgs")

    def balances(self):
        client = self.clients[OPERATOR]
        rows = client.ask("GetBalances", journal=self.name).balances
        return {row.account: int(row.balance) for row in rows if row.balance != "0" and row.currency == "CNY"}

    def instructed(self, pattern):
        """What the instructions with such names pay to each bank, in minor units."""
        paid = Counter()
        for file in (self.dir / "rtgs").glob(f"*{pattern}*.xml"):
            for one in ElementTree.parse(file).iterfind(".//{*}CdtTrfTxInf"):
                amount = int(one.findtext("{*}IntrBkSttlmAmt").replace(".", ""))
                payer, payee = ("".join(one.find("{*}" + side).itertext()).strip() for side in ("Dbtr", "Cdtr"))
                paid[payee] += amount
                paid[payer] -= amount
        return {bank: amount for bank, amount in paid.items() if amount and bank != "TERCET"}


def cover(bank=A, session=1):
    return f"settle cover {session} --currency CNY --defaulter {bank} --paid 0 --share shares.csv --out rtgs"


def anyway(doubt):
    return f" --anyway={doubt} --reason meant"


def repay(amount, reference):
    return f"settle repay 1 --currency CNY --defaulter {A} --amount {amount} --reference {reference} --out rtgs"


def a_writer_changes_no_instruction(house):
    house.open(fund=30_00).run("account reserve fund")
    house.pay("owes", A, B, 100_00)
    house.prepare()
    for key in ("settle-1-CNY-step-1", "settle-1-CNY-step-1-part-1", "settle-1-CNY-final-1", "settle-restored-1-1", "settle-decision-9-1"):
        assert house.refusal(WRITER, {"key": key, "kind": "NOTE"}).reason == "PERMISSION_DENIED", key
    assert house.refusal(WRITER, {"key": "take", "kind": "PAYMENT", "postings": postings("fund", D, 30_00)}).reason == "PERMISSION_DENIED"
    house.append(WRITER, {"key": "settle-4711", "kind": "NOTE"})
    house.run(cover() + " --from fund")
    assert house.instructed("cover") == {B: -35_00, C: -35_00}
    forgiven = {"key": "forgive", "kind": "ADJUSTMENT", "postings": postings(f"share:{B}", f"claim:{A}", 35_00)}
    assert house.refusal(WRITER, forgiven).reason == "PERMISSION_DENIED"
    assert "PERMISSION_DENIED" in house.run(repay("100.00", "R0"), who=WRITER, code=EXIT_REFUSED)
    house.run("settle check")
    house.run(repay("100.00", "R1"))
    assert house.instructed("repay") == {B: 35_00, C: 35_00} and house.balances()["fund"] == 30_00


def an_old_forgery_stops_the_operator(house):
    """Runs before the access table is in force, and returns what is to be checked afterwards."""
    house.open().pay("owes", A, B, 100_00)
    house.append(OPERATOR, declaration("share:XXXXCNBJ", "INTERNAL", "XXXXCNBJ"))
    house.prepare()
    house.run(cover())
    parts = [{"tier": "share", "name": "XXXXCNBJ", "amount": 9900_00}]
    record = {"cover": {"value_date": DAY, "asked": "", "shortfalls": [{"bank": A, "owed": 9900_00, "paid": 0, "parts": parts}]}}
    part = {"key": "settle-1-CNY-step-2-part-1", "kind": "ADJUSTMENT", "postings": postings(f"claim:{A}", "share:XXXXCNBJ", 9900_00)}
    seq = house.append(WRITER, part, {"key": "settle-1-CNY-step-2", "kind": "NOTE", "payload": json.dumps(record).encode()})[1].seq

    def afterwards():
        assert f"seq {seq}" in house.run("settle check", code=5)
        house.run("settle check", who=WRITER, code=EXIT_REFUSED)
        done = house.start(repay("50.00", "R1"))
        assert done.returncode != 0 and WRITER in done.stderr and not house.instructed("repay"), done
        house.run(repay("50.00", "R1") + f" --reject-record {seq}" + anyway("unusual-step,suspect-record"))
        house.run("reverse --key settle-1-CNY-step-2-part-1")
        house.run(repay("50.00", "R2"))
        assert house.instructed("repay") == {B: 50_00, C: 50_00}

    return afterwards


def import_knows_what_programs_have_booked(house):
    house.open()
    (receipt,) = house.append(WRITER, {"key": "gw-1", "kind": "PAYMENT", "postings": postings(A, B, 100_00), "references": {"uetr": UETR}})
    house.run(f"import --any-sender {house.save('payment.xml', pacs008())}", who=WRITER, code=EXIT_IN_PART)
    link = {"relation": "RETURNS", "key": "gw-1", "content_hash": receipt.content_hash}
    house.append(WRITER, {"key": "gw-2", "kind": "REVERSAL", "postings": postings(B, A, 40_00), "link": link, "references": {"instruction_id": "RT1"}})
    house.run(f"import --any-sender {house.save('return.xml', pacs004())}", who=WRITER, code=EXIT_IN_PART)
    assert house.balances() == {A: -60_00, B: 60_00}


def the_ledger_refuses_a_second_channel_and_an_alias(house):
    house.open().run(f"account alias 102100099996 --participant {A}")
    key = json.loads(house.start(f"import --any-sender {house.save('payment.xml', pacs008())} --json", who=WRITER).stdout)["key"]
    again = house.refusal(WRITER, {"key": "gw-1", "kind": "PAYMENT", "postings": postings(f"{A}-2", B, 100_00), "references": {"uetr": UETR}})
    assert (again.reason, again.metadata["duplicate_of"]) == ("KEY_CONFLICT", key)
    aliased = house.refusal(WRITER, {"key": "gw-2", "kind": "PAYMENT", "postings": postings("102100099996", B, 900_000_00)})
    assert (aliased.reason, aliased.metadata["participant"]) == ("ACCOUNT_UNKNOWN", A)
    assert house.balances() == {A: -100_00, B: 100_00}


def prepare_stops_at_an_unfunded_payout(house):
    house.open().run("account declare equity --role internal --unlimited")
    house.append(OPERATOR, {"key": "from-nowhere", "kind": "PAYMENT", "postings": postings("equity", B, 900_000_00)})
    house.run("session close 1")
    said = house.run("settle prepare 1 --out rtgs", code=EXIT_REFUSED)
    assert "900,000.00" in said and "--anyway=unfunded" in said, said


def steps_at_once_act_like_one_after_the_other(house):
    house.open(fund=150_00)
    for session, debtor in enumerate((A, D), start=1):
        house.pay(f"owes-{session}", debtor, B, 100_00)
        house.prepare(session)
    settle = "settle final 2 --reference RTGS-2 --out notices" + anyway("earlier-unsettled")
    *covers, final = house.together(cover(A, 1) + " --from fund", cover(D, 2) + " --from fund", settle)
    assert (covers[0].returncode, final.returncode) == (0, 0) and covers[1].returncode in (0, EXIT_REFUSED), (covers, final)
    assert house.balances().get("fund", 0) == (50_00 if covers[1].returncode else 0)
    keys = [stored.entry.key for stored in house.clients[OPERATOR].read(house.name)]
    assert "settle-2-CNY-step-1" not in keys[keys.index("settle-2-CNY-final-1") :]
    late = {"key": "settle-2-CNY-step-9", "kind": "NOTE", "payload": b'{"cover":{}}'}
    assert house.refusal(OPERATOR, late).reason == "SETTLED_ALREADY"


def nobody_gets_back_what_they_did_not_give(house):
    house.open()
    house.pay("owes", A, D, 100_00)
    house.pay("is-owed", B, A, 100_00, "USD")
    house.prepare()
    assert "100.00 USD" in house.run(cover() + anyway("payee-in-default"))
    house.run(cover(B))
    house.run("settle final 1 --reference RTGS-1 --out notices" + anyway("debtor-frozen"))
    house.run(repay("100.00", "R1"))
    assert house.instructed("repay") == {C: 100_00}
    assert not [account for account in house.balances() if ":" in account], house.balances()


def a_mistyped_repayment_is_corrected(house):
    house.open().pay("owes", A, B, 100_00)
    house.run(f"account close {D}")
    house.save("shares.csv", f"participant,share\n{B},1\n{C},1\n{D},1\n")
    house.prepare()
    assert f'"{D}" takes no share' in house.run(cover() + anyway("unusual-step"))
    house.run(repay("90.00", "R1"))
    house.run(repay("9.00", "R1") + " --correct")
    assert house.balances()[f"claim:{A}"] == -91_00
    house.run(repay("91.00", "R2"))
    assert house.instructed("repay") == {B: 50_00, C: 50_00} and f"claim:{A}" not in house.balances()


def a_program_settles_account_by_account(house):
    house.open().pay("out", A, B, 50_00)
    house.pay("in", B, f"{A}-2", 80_00)
    house.run("session close 1")
    client = house.clients[OPERATOR]

    def unsettled():
        page = client.ask("ListSessions", journal=house.name)
        return [(one.session.number, list(one.currencies)) for one in page.sessions]

    assert unsettled() == [(1, ["CNY"])]
    plan = client.ask("PlanSettlement", journal=house.name, session=1, reference="RTGS-1")
    client.call("Append", plan.prepare)
    stage = {"session": 1, "currency": "CNY", "stage": "FINAL", "reference": "RTGS-1"}
    by_participant = {"key": "own-final", "kind": "SETTLEMENT", "settlement": stage, "postings": postings(A, B, 30_00)}
    assert house.refusal(OPERATOR, by_participant).reason == "SETTLEMENT_MISMATCH"
    client.call("Append", plan.finalise)
    assert unsettled() == [] and house.balances() == {}


def collateral_stays_its_banks_under_any_name(house):
    house.open().run(f"account alias 102100099996 --participant {B}")
    for account, owner in (("of-A", f"{A}XXX"), ("of-B", "102100099996")):
        house.append(OPERATOR, declaration(account, "INTERNAL", owner), {"key": account, "kind": "ADJUSTMENT", "postings": postings("deposits", account, 30_00)})
    house.pay("owes", A, B, 100_00)
    house.prepare()
    house.run(cover() + " --from of-A --from of-B")
    assert house.instructed("cover") == {B: -35_00, C: -35_00} and house.balances()["of-B"] == 30_00


def a_debt_keeps_one_figure_after_reversals_and_write_offs(house):
    house.open().pay("owes", A, B, 100_00)
    house.prepare()
    house.run(cover())
    house.run(repay("90.00", "R1"))
    house.run(repay("9.00", "R1") + " --correct")
    house.append(OPERATOR, {"key": "write-off", "kind": "ADJUSTMENT", "postings": postings(f"share:{B}", f"claim:{A}", 40_00)})
    assert "written off" in house.run(repay("91.00", "R2"), code=EXIT_REFUSED)
    house.run("reverse --key settle-1-CNY-step-2-part-1")
    assert "reversed as well" in house.run(repay("1.00", "R2") + anyway("unusual-step"), code=EXIT_REFUSED)


def a_cover_is_booked_and_a_repeated_line_is_not(house):
    house.open()
    payment = {"kind": "PAYMENT", "business_date": DAY, "postings": postings(A, C, 100_00), "references": {"uetr": UETR}}
    lines = "".join(json.dumps({"key": key, **payment}) + "\n" for key in ("gw-1", "gw-2"))
    assert "line 1 has this uetr" in house.run(f"append --file {house.save('two.ndjson', lines)}", who=WRITER, code=EXIT_REFUSED)
    house.append(WRITER, {"key": "gw-1", **payment})
    covering = pacs008().replace("pacs.008", "pacs.009").replace("FIToFICstmrCdtTrf", "FICdtTrf").replace("trAgt>", "tr>")
    command = f"import --any-sender {house.save('cover.xml', covering)}"
    asked = re.search(r"--not-repeated '(.+)' books it", house.run(command, who=WRITER, code=EXIT_IN_PART))
    assert house.balances() == {A: -100_00, C: 100_00}
    house.run(f"{command} --not-repeated {asked[1]}")
    assert house.balances() == {A: -200_00, B: 100_00, C: 100_00}


STORIES = [
    a_writer_changes_no_instruction,
    import_knows_what_programs_have_booked,
    the_ledger_refuses_a_second_channel_and_an_alias,
    prepare_stops_at_an_unfunded_payout,
    steps_at_once_act_like_one_after_the_other,
    nobody_gets_back_what_they_did_not_give,
    a_mistyped_repayment_is_corrected,
    a_program_settles_account_by_account,
    collateral_stays_its_banks_under_any_name,
    a_debt_keeps_one_figure_after_reversals_and_write_offs,
    a_cover_is_booked_and_a_repeated_line_is_not,
]


@pytest.mark.long
@pytest.mark.patient
def trial(dir):
    with Cluster(dir, tls=True, rtt_ms=NEAR_RTT_MS) as cluster:
        credentials = {who: Pki.credentials(cluster.pki.client(who)) for who in (OPERATOR, WRITER, "human/sec.wu", "svc/nobody")}
        clients = {who: Client(cluster[node].client_port, credentials=credentials[who]) for who, node in ((OPERATOR, "a1"), (WRITER, "b1"))}
        check_forgery = an_old_forgery_stops_the_operator(House(cluster, clients, "forged"))
        cluster["a1"].says("access", "apply", str(ROOT / "node/deploy/ansible/example/access.toml"), certs="human-sec.wu")
        wait_for("the table is in force everywhere", lambda: all(is_denied(node, credentials["svc/nobody"]) for node in cluster))
        check_forgery()
        for number, story in enumerate(STORIES):
            story(House(cluster, clients, f"house{number}"))
