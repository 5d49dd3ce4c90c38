"""The rules between elements that ISO 20022's Message Definition Reports state, and that no schema can. They go by the reports' names."""

from collections.abc import Iterator
from decimal import Decimal
from typing import Any

from lxml import etree

ACCEPTED = {"ACTC", "ACCP", "ACSP", "ACSC", "ACWC"}
REIMBURSING = ["InstgRmbrsmntAgt", "InstdRmbrsmntAgt", "ThrdRmbrsmntAgt"]


def find(element: Any, path: str) -> list[Any]:
    return list(element.iterfind("/".join(f"{{*}}{name}" for name in path.split("/"))))


def texts(element: Any, path: str) -> set[str]:
    return {one.text for one in find(element, path)}


def of_payments(kind: str, root: Any) -> Iterator[tuple[str, bool]]:
    """Of a pacs.008, pacs.009 or pacs.004: each rule, and whether it holds."""
    is_return = kind == "pacs.004"
    [header], transactions = find(root, "GrpHdr"), find(root, "TxInf" if is_return else "CdtTrfTxInf")
    settled, instructed = ("RtrdIntrBkSttlmAmt", "RtrdInstdAmt") if is_return else ("IntrBkSttlmAmt", "InstdAmt")
    amounts = [find(one, settled)[0] for one in transactions]
    total = sum(Decimal(amount.text) for amount in amounts)
    yield "NumberOfTransactionsAndCreditTransfersRule", texts(header, "NbOfTxs") == {str(len(transactions))}
    yield "ControlSum", all(Decimal(text) == total for text in texts(header, "CtrlSum"))
    for stated in find(header, f"Ttl{settled}"):
        yield "TotalInterbankSettlementAmountAndDateRule", bool(find(header, "IntrBkSttlmDt"))
        yield "TotalInterbankSettlementAmountAndSumRule", Decimal(stated.text) == total
        yield "TotalInterbankSettlementAmountRule", {amount.get("Ccy") for amount in amounts} == {stated.get("Ccy")}
    for one, amount in zip(transactions, amounts, strict=True):
        yield "GroupHeaderInterbankSettlementDateRule", len(find(header, "IntrBkSttlmDt") + find(one, "IntrBkSttlmDt")) == 1
        for rule, name in (("InstructingAgentRule", "InstgAgt"), ("InstructedAgentRule", "InstdAgt"), ("PaymentTypeInformationRule", "PmtTpInf")):
            yield rule, not (find(header, name) and find(one, name))
        is_exchanged = any(asked.get("Ccy") != amount.get("Ccy") for asked in find(one, instructed))
        yield "InstructedAmountAndExchangeRateRule", is_exchanged == bool(find(one, "XchgRate"))
        yield "ChargesInformationAndInstructedAmountRule", not find(one, "ChrgsInf") or bool(find(one, instructed))
        yield "ChargeBearerAndChargesInformationRule", is_return or texts(one, "ChrgBr") != {"CRED"} or bool(find(one, "ChrgsInf"))
        yield "TransactionIdentificationPresenceRule", is_return or bool(find(one, "PmtId/TxId") + find(one, "PmtId/UETR"))
        for chain in [one] * (kind == "pacs.009") + find(one, "RtrChain"):
            yield "IntermediaryAgent1Rule", not find(chain, "IntrmyAgt1") or bool(find(chain, "CdtrAgt"))
        for agent in ["DbtrAgt", "CdtrAgt"] * (kind == "pacs.009"):
            yield "AgentAccountRule", not find(one, f"{agent}Acct") or bool(find(one, agent))
        yield "OriginalMessageNameIdentification", all(len(name) == len("pacs.008.001.08") for name in texts(one, "OrgnlGrpInf/OrgnlMsgNmId"))


def of_statuses(root: Any) -> Iterator[tuple[str, bool]]:
    """The same for a pacs.002."""
    [group], statuses = find(root, "OrgnlGrpInfAndSts"), texts(root, "TxInfAndSts/TxSts")
    status = texts(group, "GrpSts")
    yield "GroupStatusAcceptedRule", not (status & ACCEPTED and "RJCT" in statuses)
    yield "GroupStatusPendingRule", not (status == {"PDNG"} and "RJCT" in statuses)
    yield "GroupStatusRejectedRule", status != {"RJCT"} or statuses <= {"RJCT"}
    yield "StatusReasonInformationRule", status <= {"RJCT", "PDNG"} or not find(group, "StsRsnInf/AddtlInf")
    yield "OriginalGroupInformationSinglePresenceRule", not find(root, "TxInfAndSts/OrgnlGrpInf")


def of_element(element: Any) -> Iterator[tuple[str, bool]]:
    """The same for the components that stand anywhere in any message."""
    name, has = etree.QName(element).localname, {etree.QName(child).localname for child in element}
    yield "SupplementaryDataRule", name != "SplmtryData"
    for family in ("PrvsInstgAgt", "IntrmyAgt"):
        yield f"{family}Rule", all(f"{family}{number - 1}" in has for number in (2, 3) if f"{family}{number}" in has)
    for agent in [f"{family}{number}" for family in ("PrvsInstgAgt", "IntrmyAgt") for number in (1, 2, 3)] + REIMBURSING:
        yield f"{agent}AccountRule", f"{agent}Acct" not in has or agent in has
    if "CdtrAcct" in has:
        yield "InstructionForCreditorAgentRule", "CHQB" not in texts(element, "InstrForCdtrAgt/Cd")
    if name in ("RtrRsnInf", "StsRsnInf"):
        yield "ReasonRule", texts(element, "Rsn/Cd") != {"NARR"} or "AddtlInf" in has
    if name == "SttlmInf":
        [method] = texts(element, "SttlmMtd")
        forbidden = {"CLRG": {"SttlmAcct", *REIMBURSING}, "COVE": {"SttlmAcct", "ClrSys"}}.get(method, {"ClrSys", *REIMBURSING})
        yield "SettlementMethodRule", not has & forbidden
        yield "SettlementMethodCoverAgentRule", method != "COVE" or bool(has & set(REIMBURSING[:2]))
        yield "ThirdReimbursementAgentRule", REIMBURSING[2] not in has or has >= set(REIMBURSING)
    if "AmdmntInd" in has:
        yield "AmendmentIndicatorRule", bool(texts(element, "AmdmntInd") & {"true", "1"}) == ("AmdmntInfDtls" in has)
    if name == "BkTxCd":
        yield "DomainOrProprietaryRule", bool(has)
    if name in ("Stmt", "Ntfctn"):
        yield "MessageOrReportPaginationRule", not (has & {"StmtPgntn", "NtfctnPgntn"} and find(element.getparent(), "GrpHdr/MsgPgntn"))


def broken_rules(document: Any) -> set[str]:
    """The names of the rules that a Document breaks."""
    kind, [root] = etree.QName(document).namespace.rpartition(":")[2][:8], document
    judged = [pair for element in root.iter(etree.Element) if len(element) or element.text is None for pair in of_element(element)]
    if kind == "pacs.002":
        judged += of_statuses(root)
    elif kind.startswith("pacs"):
        judged += of_payments(kind, root)
    return {rule for rule, holds in judged if not holds}
