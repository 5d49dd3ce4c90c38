//! Decides which appends take the checked path: the leader checks their seals and doubts first, and reviews their answers.
//!
//! Invariant: such a request is proposed alone, because a bundle makes none of these checks.

use tercet_ledger::doubts::Ending;
use tercet_proto::v1;
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::append_request::OnRefusal;
use tercet_proto::v1::entry::{Body, Kind};

/// The field of a request that needs level 6. An older node would drop it, or fail to apply it.
pub(super) fn field_of_level_six(request: &v1::AppendRequest) -> Option<&'static str> {
    if request.not_repeated {
        return Some("not_repeated");
    }
    request.entries.iter().find_map(|entry| match entry.body.as_ref()? {
        Body::Account(rule) if rule.role() == Role::Customer => Some("account.role"),
        Body::Amendment(it) if it.all_rules || it.default_class != 0 => Some("amendment"),
        _ => None,
    })
}

/// Whether a valid request takes the checked path. Its first entry tells, because the kinds in question share a request with no other kind.
pub(super) fn takes_checked_path(request: &v1::AppendRequest) -> bool {
    let Some(first) = request.entries.first() else { return false };
    matches!(first.kind(), Kind::Settlement | Kind::DaySeal | Kind::Amendment)
        || Ending::by_entry(first).is_some()
        || request.on_refusal() == OnRefusal::RefuseAllConditional
        || !request.repeats_references_of.is_empty()
        || request.not_repeated
        || request.net_limits
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(kind: Kind, body: Option<Body>) -> v1::AppendRequest {
        let entry = v1::Entry { kind: kind.into(), body, ..Default::default() };
        v1::AppendRequest { entries: vec![entry], ..Default::default() }
    }

    #[test]
    fn endings_settlements_amendments_and_conditions_are_checked_and_payments_are_not() {
        let cutoff = v1::Cutoff { closing: "2026-03-02".into(), next: "2026-03-03".into(), session: 1 };
        let seal = v1::DaySeal { date: "2026-03-02".into(), ..Default::default() };
        let payment = || request(Kind::Payment, None);
        let on_refusal = |rule: OnRefusal| v1::AppendRequest { on_refusal: rule.into(), ..payment() };
        let cases = [
            ("a cut-off", request(Kind::Cutoff, Some(Body::Cutoff(cutoff.into()))), true),
            ("the end of a session", request(Kind::Session, Some(Body::Session(Default::default()))), true),
            ("a seal", request(Kind::DaySeal, Some(Body::DaySeal(seal.into()))), true),
            ("a settlement", request(Kind::Settlement, Some(Body::Settlement(Default::default()))), true),
            ("an amendment", request(Kind::Amendment, Some(Body::Amendment(Default::default()))), true),
            ("conditions", on_refusal(OnRefusal::RefuseAllConditional), true),
            ("net limits", v1::AppendRequest { net_limits: true, ..payment() }, true),
            (
                "repeated references",
                v1::AppendRequest { repeats_references_of: vec![Default::default()], ..payment() },
                true,
            ),
            ("a payment", payment(), false),
            ("recorded refusals", on_refusal(OnRefusal::Record), false),
            (
                "a hold with its own time-out",
                request(Kind::Hold, Some(Body::Hold(Default::default()))),
                false,
            ),
            ("a post", request(Kind::Post, None), false),
            ("a void", request(Kind::Void, None), false),
            ("a reversal", request(Kind::Reversal, None), false),
            ("an account", request(Kind::Account, Some(Body::Account(Default::default()))), false),
            ("a note", request(Kind::Note, None), false),
            ("no entry", v1::AppendRequest::default(), false),
        ];
        for (what, request, is_checked) in cases {
            assert_eq!(takes_checked_path(&request), is_checked, "{what}");
        }
    }
}
