//! Compares a request to create a journal with the journal that exists. Pure.
//!
//! Invariant: a field that is left unspecified matches, whatever today's default is, because programs send the same request at every start.

use tercet_proto::canonical::JournalSettings;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::{Cause, Refusal};
use tercet_proto::v1;
use tercet_proto::v1::AccountsRule;

/// The request with what it leaves unspecified taken from a journal's creation record.
pub(super) fn completed(
    request: &v1::CreateJournalRequest,
    created: &JournalSettings,
) -> v1::CreateJournalRequest {
    let mut rules = v1::Journal::default();
    created.rules.to_proto(&mut rules);
    let or = |asked: i32, known: i32| if asked == 0 { known } else { asked };
    v1::CreateJournalRequest {
        default_class: or(request.default_class, created.class.into()),
        accounts: or(request.accounts, rules.accounts),
        late: or(request.late, rules.late),
        days: or(request.days, rules.days),
        ..request.clone()
    }
}

/// Each field may say what the journal was created with, or what it has `now`.
pub(super) fn ensure_matches(
    request: &v1::CreateJournalRequest,
    created: &JournalSettings,
    now: &v1::Journal,
) -> Result<(), Refusal> {
    let name = &request.name;
    let asked = JournalSettings::from_request(request)?;
    let (rules, known) = (asked.rules, created.rules);
    let has_class = asked.class == created.class || asked.class == now.default_class();
    let has_accounts = rules.declared_accounts == known.declared_accounts
        || rules.declared_accounts && now.all_rules_from > 0;
    let differences = [
        ("currencies", asked.currencies != created.currencies),
        ("default_class", request.default_class != 0 && !has_class),
        ("business_date", asked.business_date != created.business_date),
        ("accounts", request.accounts != 0 && !has_accounts),
        ("late", request.late != 0 && rules.rolls_late != known.rolls_late),
        ("days", request.days != 0 && rules.has_sessions != known.has_sessions),
        ("plain_names", request.plain_names && !now.plain_names && !now.production),
    ];
    if let Some((field, _)) = differences.iter().find(|(_, differs)| *differs) {
        let why = format!("journal {name:?} exists, and differs in {field}");
        return Err(Refusal::new(Reason::JournalExists, *field, why));
    }
    if (request.production || request.accounts() == AccountsRule::DeclaredForProduction) && !now.production {
        let why = format!("journal {name:?} exists, and is no production journal");
        return Err(Refusal::new(Reason::JournalExists, "production", why)
            .because(Cause::NotConverted)
            .with("journal", name));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use tercet_proto::v1::{DaysRule, DurabilityClass, LateRule};

    use super::*;

    #[test]
    fn an_old_programs_request_matches_its_journal_before_and_after_the_conversion() {
        let plain = v1::CreateJournalRequest {
            name: "j".into(),
            currencies: vec![v1::Currency { code: "CNY".into(), digits: None }],
            business_date: "2026-01-05".into(),
            ..Default::default()
        };
        let with = |change: fn(&mut v1::CreateJournalRequest)| {
            let mut request = plain.clone();
            change(&mut request);
            request
        };
        let spelt_out = with(|it| {
            it.set_accounts(AccountsRule::Free);
            it.set_days(DaysRule::Labels);
            it.set_late(LateRule::Refuse);
            it.set_default_class(DurabilityClass::City);
        });
        let created = JournalSettings::from_request(&spelt_out).unwrap();
        assert_eq!(completed(&plain, &created), spelt_out);
        let before = v1::Journal { default_class: DurabilityClass::City.into(), ..Default::default() };
        let geo = DurabilityClass::Geo.into();
        let after =
            v1::Journal { default_class: geo, all_rules_from: 9, production: true, ..Default::default() };
        for (request, differs) in [
            (plain.clone(), ["", ""]),
            (spelt_out.clone(), ["", ""]),
            (with(|it| it.set_default_class(DurabilityClass::Geo)), ["default_class", ""]),
            (with(|it| it.set_accounts(AccountsRule::Declared)), ["accounts", ""]),
            (with(|it| it.production = true), ["production", ""]),
            (with(|it| it.plain_names = true), ["plain_names", ""]),
            (with(|it| it.set_days(DaysRule::Sessions)), ["days", "days"]),
            (with(|it| it.set_late(LateRule::Roll)), ["late", "late"]),
            (with(|it| it.business_date = "2026-01-06".into()), ["business_date", "business_date"]),
            (with(|it| it.currencies[0].code = "USD".into()), ["currencies", "currencies"]),
        ] {
            let field =
                |now| ensure_matches(&request, &created, now).err().map(|it| it.field).unwrap_or_default();
            assert_eq!([field(&before), field(&after)], differs, "{request:?}");
        }
    }
}
