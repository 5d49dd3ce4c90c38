//! Makes a transaction obey the rules between its elements, which the Message Definition Report states and no schema can.
//!
//! Invariants: no amount, account or party is made up; every text that is taken out is returned, so that the bank is still told of it; a
//! transaction that obeys the rules is not changed.

use super::tree::{Element, Texts};
use crate::message::MessageType;
use crate::write::pacs002::NOT_PROVIDED;

const PREVIOUS: [[&str; 2]; 3] = [
    ["PrvsInstgAgt1", "PrvsInstgAgt1Acct"],
    ["PrvsInstgAgt2", "PrvsInstgAgt2Acct"],
    ["PrvsInstgAgt3", "PrvsInstgAgt3Acct"],
];
pub(super) const INTERMEDIARIES: [[&str; 2]; 3] =
    [["IntrmyAgt1", "IntrmyAgt1Acct"], ["IntrmyAgt2", "IntrmyAgt2Acct"], ["IntrmyAgt3", "IntrmyAgt3Acct"]];
const REIMBURSING: [[&str; 2]; 3] = [
    ["InstgRmbrsmntAgt", "InstgRmbrsmntAgtAcct"],
    ["InstdRmbrsmntAgt", "InstdRmbrsmntAgtAcct"],
    ["ThrdRmbrsmntAgt", "ThrdRmbrsmntAgtAcct"],
];
const CREDITOR_AGENT: [&str; 2] = ["CdtrAgt", "CdtrAgtAcct"];

/// Applies the rules to a transaction, and adds what they take out to `removed`.
pub(super) fn apply(kind: MessageType, transaction: &mut Element<'_>, removed: &mut Texts) {
    if kind != MessageType::Pacs004 {
        agents(transaction, removed);
        cheques(transaction, removed);
    }
    match kind {
        MessageType::Pacs004 => amounts(transaction, ["RtrdIntrBkSttlmAmt", "RtrdInstdAmt"], removed),
        MessageType::Pacs009 => {
            name_creditor_agent(transaction);
            accounts_need_agents(transaction, &[["DbtrAgt", "DbtrAgtAcct"], CREDITOR_AGENT], removed);
        }
        _ => {
            amounts(transaction, ["IntrBkSttlmAmt", "InstdAmt"], removed);
            // ChargeBearerAndChargesInformationRule
            if transaction.text_of("ChrgBr") == "CRED" && !transaction.has("ChrgsInf") {
                transaction.take("ChrgBr", removed);
            }
        }
    }
    for part in &mut transaction.children {
        match part.name {
            "UndrlygCstmrCdtTrf" => {
                agents(part, removed);
                cheques(part, removed);
            }
            "RtrChain" => {
                agents(part, removed);
                name_creditor_agent(part);
            }
            // ReturnReasonRule
            "RtrRsnInf"
                if part.child("Rsn").is_some_and(|it| it.text_of("Cd") == "NARR")
                    && !part.has("AddtlInf") =>
            {
                part.set(Element::leaf("AddtlInf", NOT_PROVIDED));
            }
            "OrgnlTxRef" => original_details(part, removed),
            _ => {}
        }
    }
}

/// The rules such as IntermediaryAgent1AccountRule.
fn accounts_need_agents(parent: &mut Element<'_>, pairs: &[[&str; 2]], removed: &mut Texts) {
    for [agent, account] in pairs {
        if parent.has(account) && !parent.has(agent) {
            parent.take(account, removed);
        }
    }
}

/// The rules such as IntermediaryAgent2Rule: agents are numbered from 1 without a gap.
fn agents(parent: &mut Element<'_>, removed: &mut Texts) {
    for chain in [PREVIOUS, INTERMEDIARIES] {
        accounts_need_agents(parent, &chain, removed);
        let mut free = 0;
        for pair in chain {
            if parent.has(pair[0]) {
                rename(parent, pair, chain[free]);
                free += 1;
            }
        }
    }
}

fn rename(parent: &mut Element<'_>, from: [&str; 2], to: [&'static str; 2]) {
    for child in &mut parent.children {
        child.name = from.iter().position(|name| *name == child.name).map_or(child.name, |at| to[at]);
    }
}

/// IntermediaryAgent1Rule. Where no agent stands between the last intermediary and the creditor, that one is the creditor's agent.
fn name_creditor_agent(parent: &mut Element<'_>) {
    let last = INTERMEDIARIES.into_iter().rfind(|[agent, _]| parent.has(agent));
    if let Some(last) = last.filter(|_| !parent.has(CREDITOR_AGENT[0])) {
        rename(parent, last, CREDITOR_AGENT);
    }
}

/// InstructedAmountAndExchangeRate1Rule to 3Rule, and ChargesInformationAndInstructedAmountRule.
fn amounts(transaction: &mut Element<'_>, [settled, instructed]: [&str; 2], removed: &mut Texts) {
    let currency = |name| transaction.child(name).filter(|it| !it.text.is_empty()).map(|it| &it.currency);
    let is_exchanged = currency(instructed).is_some_and(|code| Some(code) != currency(settled));
    if !is_exchanged {
        transaction.take("XchgRate", removed);
    } else if !transaction.has("XchgRate") {
        transaction.take(instructed, removed);
    }
    if !transaction.has(instructed) {
        transaction.take("ChrgsInf", removed);
    }
}

/// InstructionForCreditorAgentRule: a creditor with an account is not paid by cheque.
fn cheques(transaction: &mut Element<'_>, removed: &mut Texts) {
    if transaction.has("CdtrAcct") {
        let is_cheque = |it: &&mut Element<'_>| it.name == "InstrForCdtrAgt" && it.text_of("Cd") == "CHQB";
        transaction
            .children
            .iter_mut()
            .filter(is_cheque)
            .for_each(|instruction| instruction.take("Cd", removed));
    }
}

/// The rules of settlement methods and of amendment indicators, in what a return repeats of its payment.
fn original_details(details: &mut Element<'_>, removed: &mut Texts) {
    let mut lacks_cover_agent = false;
    for part in &mut details.children {
        if part.name == "SttlmInf" {
            lacks_cover_agent |= !settlement(part, removed);
        } else if part.name == "MndtRltdInf"
            && matches!(part.text_of("AmdmntInd"), "true" | "1") != part.has("AmdmntInfDtls")
        {
            part.take("AmdmntInd", removed);
        }
    }
    if lacks_cover_agent {
        details.take("SttlmInf", removed);
    }
}

/// False: the method is COVE, and no agent reimburses.
fn settlement(information: &mut Element<'_>, removed: &mut Texts) -> bool {
    let [[instructing, _], [instructed, _], [third, _]] = REIMBURSING;
    let is_cover = information.text_of("SttlmMtd") == "COVE";
    let forbidden: &[&str] = match information.text_of("SttlmMtd") {
        "COVE" => &["SttlmAcct", "ClrSys"],
        "CLRG" => &["SttlmAcct", instructing, instructed],
        _ => &["ClrSys", instructing, instructed],
    };
    forbidden.iter().for_each(|name| information.take(name, removed));
    if !(information.has(instructing) && information.has(instructed)) {
        information.take(third, removed);
    }
    accounts_need_agents(information, &REIMBURSING, removed);
    !is_cover || information.has(instructing) || information.has(instructed)
}
