//! What to type after a refusal. A node states the facts, and this module names the command.
//!
//! Invariant: a cause decides by itself and its facts, never by the message. Nodes of release 0.5.0 name no cause, and their messages have
//! the advice already.

use tercet_clearing::typed::currency_hint;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::{Cause, Refusal};
use tercet_proto::text::shown;

/// `text` tells of `refusal` in its first line. Adds the advice to that line.
pub(crate) fn advised(text: &str, refusal: &Refusal) -> String {
    advice(refusal).map_or_else(|| text.to_owned(), |advice| joined(text, &shown(&advice)))
}

/// The same for a text that has a cause, but no facts.
pub(crate) fn advised_for(text: &str, cause: Cause) -> String {
    for_cause(cause, &|_| None).map_or_else(|| text.to_owned(), |advice| joined(text, &advice))
}

fn joined(text: &str, advice: &str) -> String {
    if text.contains(advice) {
        return text.to_owned();
    }
    let (first, rest) = text.split_at(text.find('\n').unwrap_or(text.len()));
    let separator = if advice.starts_with("or ") || advice.starts_with("and ") { ',' } else { ';' };
    format!("{}{separator} {advice}{rest}", first.trim_end_matches('.'))
}

fn advice(refusal: &Refusal) -> Option<String> {
    let fact = |key: &str| refusal.metadata.get(key).cloned();
    let hint = fact("currency")
        .filter(|_| refusal.reason == Reason::CurrencyUnknown)
        .map(|code| currency_hint(&code));
    // Adding the currency would be wrong for a nickname.
    if let Some(hint) = hint.filter(|hint| !hint.is_empty()) {
        return Some(hint.trim_start_matches("; ").to_owned());
    }
    let plain = fact("short_by").map(|_| Cause::DebitCap);
    refusal
        .cause()
        .or(plain)
        .map_or_else(|| for_reason(refusal).map(str::to_owned), |cause| for_cause(cause, &fact))
}

fn for_reason(refusal: &Refusal) -> Option<&'static str> {
    Some(match refusal.reason {
        Reason::JournalNotFound => "`tercet journal list` shows the journals",
        Reason::JournalExists => "choose another name, or see what `tercet journal amend` can change",
        // A command that refuses for this reason itself has its own advice.
        Reason::SessionsUnused if refusal.message == refusal.reason.describe() => {
            "positions and settlement need a journal that was made without --no-sessions"
        }
        _ => return None,
    })
}

/// None: there is nothing to type, or a fact is missing.
fn for_cause(cause: Cause, fact: &dyn Fn(&str) -> Option<String>) -> Option<String> {
    Some(match cause {
        Cause::DebitCap => "or change the cap with `tercet account limit ACCOUNT --currency CODE --cap AMOUNT`".into(),
        Cause::Ceiling => "or change the limit with `tercet account limit ACCOUNT --currency CODE --ceiling AMOUNT`".into(),
        Cause::HoldLimit => "or change the limit with `tercet account limit`".into(),
        Cause::AccountUndeclared => "or declare it with `tercet account declare`".into(),
        Cause::AccountDeclared => "`tercet account limit` sends one".into(),
        Cause::MayRepeat => "if it is another payment, `tercet append --not-repeated` books it".into(),
        Cause::RepeatedInRequest => "the keys of the parts of one payment begin with `tercet-part:`, and that of its fee with `tercet-fee:`".into(),
        Cause::AccountFrozen => "`tercet account open` lifts the freeze".into(),
        Cause::AccountClosed => "`tercet account open` reopens it".into(),
        Cause::CurrencyMissing => "`tercet journal amend --add-currency` adds one".into(),
        Cause::SessionNotOpen => "`tercet session list` shows the open ones".into(),
        Cause::RefusedBefore => format!("`tercet entry --seq {}` says why it was refused", fact("seq")?),
        Cause::NotForProduction => format!("`tercet journal check {}` lists all that is missing", fact("journal")?),
        Cause::ConversionUndecided => "`tercet level raise --dry-run` lists the questions, and `tercet journal decide` answers them".into(),
        Cause::LevelTooLow => "finish the upgrade with `tercet level raise`".into(),
        Cause::NotConverted => format!("`tercet journal check {}` says what its conversion waits for", fact("journal")?),
        Cause::WalletUnfunded => "send the four postings with `tercet append`: the wallet against your pool, and your POSITION account against the other bank's".into(),
        Cause::DateNotBegun => "a payment cannot be scheduled, so send it on that date".into(),
        Cause::OwnTimeoutsOff => "see `tercet journal amend --own-hold-timeouts`".into(),
        Cause::NotCutOff => "end it with `tercet day cut`, then run `tercet day seal`".into(),
        Cause::LateSessionOpen => "`tercet day seal --close-late` closes it and seals the date".into(),
        Cause::SessionOpen => format!("run `tercet session close {} --journal {}` first", fact("session")?, fact("journal")?),
        Cause::SeveralCurrencies => "choose with --currency".into(),
        Cause::NoSettlementAccount => format!(
            "declare one, for example with `tercet account declare SETTLEMENT --journal {} --role settlement --participant {}`",
            fact("journal")?, fact("participant")?
        ),
        Cause::SentBeforeRestore => "then give those files with --sent DIR, or say --none-sent; --last-sent SESSION says it once for all later sessions".into(),
        Cause::ValueDatePast => "--value-date gives another, or `tercet settle reissue` once the instructions are out".into(),
        Cause::RecordSuspect => format!(
            "look at it with `tercet entry --journal {} --seq {seq}`, then give --accept-record {seq} or --reject-record {seq}",
            fact("journal")?,
            seq = fact("seq")?
        ),
        Cause::ReversalsContradict => "give --reject-record for each wrong reversal".into(),
        Cause::DebtDiffers => "`tercet reverse` undoes a wrong posting, and an ADJUSTMENT a wrong reversal".into(),
        Cause::RecoveryOpen => "`tercet recovery status` names the next step".into(),
        Cause::HistoryUnknown => "`tercet recovery status` lists them".into(),
        Cause::EntriesUndecided => "--force does that".into(),
        Cause::NodesUnfenced => "`tercet takeover --destroyed NODE` does that".into(),
        Cause::NodeIsMember => format!("if it is lost, `tercet member remove {}`", fact("node")?),
        Cause::Fenced => "if all nodes of that epoch are lost, begin with --plan".into(),
        Cause::SignsOfLife => "if that is meant, confirm with --city-answers".into(),
        Cause::VoterSilent => format!("start it, or give it up with --without {}", fact("node")?),
        Cause::LossNotAccepted => format!("confirm that with --accept-loss {}:{}", fact("group")?, fact("after_index")?),
        Cause::RestartNeeded => "and go on with --resume".into(),
        Cause::PledgeMissing => format!(
            "go on with --resume when it does, or --abort; if it is lost, too, plan again with --without {}{}",
            fact("node")?,
            fact("plan_hash").map(|hash| format!("; to have it approved anew: --confirm {hash} --ask FILE")).unwrap_or_default()
        ),
        Cause::TakeoverBegun => "go on with `tercet takeover --resume`, or give it up with --abort".into(),
        Cause::TakeoverOver => "if a majority is lost again, begin with --plan".into(),
        Cause::Quarantined => "`tercet status` shows what the repair waits for".into(),
        Cause::NotFounded => "only a new one is founded, with `tercet init`".into(),
        Cause::NoAccessTable => "`tercet init --access FILE` applies the first one".into(),
        Cause::ApprovalMissing => "write it down with --ask FILE --reason WHY, have FILE signed (`tercet approval sign FILE`), then do it with --approved FILE --sig FILE".into(),
        Cause::DenialStopsGroup => "--force denies it all the same".into(),
        Cause::PlacementWeaker => "`tercet failback` lets nodes vote together".into(),
        Cause::ZoneEvacuated => "`tercet switchover` ends that".into(),
        Cause::ZoneUnknown => "add it with `tercet topology apply` first".into(),
        Cause::SiteInContact => "leave --site-lost out".into(),
        Cause::MembersDiffer => {
            let commands = ["promote", "remove"].into_iter().flat_map(|verb| {
                let names = fact(&format!("to_{verb}")).unwrap_or_default();
                Vec::from_iter(names.split_terminator(',').map(|name| format!("`tercet member {verb} {name}`")))
            });
            format!("run {} first", Vec::from_iter(commands).join(", "))
        }
        Cause::NodesBehind => "`tercet member remove` does that".into(),
        Cause::RecordDamaged | Cause::NodeJustStarted | Cause::SiteAway => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::exit::Failure;

    fn refusal(reason: Reason, cause: Option<Cause>, facts: &[(&str, &str)]) -> Refusal {
        facts.iter().fold(Refusal::new(reason, "", "no").because(cause), |refusal, (key, value)| {
            refusal.with(*key, *value)
        })
    }

    #[test]
    fn the_advice_follows_from_the_reason_the_cause_and_the_facts() {
        let takeover = |cause, facts| refusal(Reason::TakeoverRefused, Some(cause), facts);
        let currency =
            |code| refusal(Reason::CurrencyUnknown, Some(Cause::CurrencyMissing), &[("currency", code)]);
        let members = [("to_promote", "d1,d2"), ("to_remove", "c1")];
        let cases = [
            (
                takeover(Cause::VoterSilent, &[("node", "c2")]),
                Some("start it, or give it up with --without c2"),
            ),
            (takeover(Cause::VoterSilent, &[]), None),
            (
                takeover(Cause::LossNotAccepted, &[("group", "1"), ("after_index", "42")]),
                Some("confirm that with --accept-loss 1:42"),
            ),
            (
                refusal(Reason::SessionOpen, Some(Cause::SessionOpen), &[("journal", "j"), ("session", "3")]),
                Some("run `tercet session close 3 --journal j` first"),
            ),
            (
                refusal(Reason::TopologyRefused, Some(Cause::MembersDiffer), &members),
                Some(
                    "run `tercet member promote d1`, `tercet member promote d2`, `tercet member remove c1` first",
                ),
            ),
            (
                refusal(Reason::LimitExceeded, Some(Cause::DebitCap), &[("short_by", "5")]),
                Some("or change the cap with `tercet account limit ACCOUNT --currency CODE --cap AMOUNT`"),
            ),
            (
                refusal(Reason::LimitExceeded, Some(Cause::HoldLimit), &[("short_by", "5")]),
                Some("or change the limit with `tercet account limit`"),
            ),
            (currency("USD"), Some("`tercet journal amend --add-currency` adds one")),
            (currency("RMB"), Some("the ISO 4217 code is CNY")),
            (refusal(Reason::JournalNotFound, None, &[]), Some("`tercet journal list` shows the journals")),
            // As a node of release 0.5.0 sends it, and as a later one may.
            (refusal(Reason::AccountFrozen, None, &[("account", "A")]), None),
            (refusal(Reason::AccountFrozen, None, &[("cause", "not-yet-invented")]), None),
        ];
        for (refusal, expected) in cases {
            assert_eq!(advice(&refusal).as_deref(), expected, "{refusal:?}");
        }
    }

    #[test]
    fn a_failure_has_the_advice_once_and_in_its_first_line() {
        let frozen = refusal(Reason::AccountFrozen, Some(Cause::AccountFrozen), &[("account", "A")]);
        let failure = Failure::refused(frozen.clone());
        assert_eq!(failure.message, "ACCOUNT_FROZEN: no (account A); `tercet account open` lifts the freeze");
        assert!(failure.to_json().contains(&failure.message));
        assert_eq!(advised(&failure.message, &frozen), failure.message);
        assert_eq!(advised("no.\nmore", &frozen), "no; `tercet account open` lifts the freeze\nmore");
    }
}
