//! `tercet day seal`: fixes the hash of a frozen business date in the journal.
//!
//! Invariants: a hash is sealed only if a majority of the voters has computed it; dates are sealed in their order; a repetition appends
//! nothing; a late session is closed only for the date that was named.

mod votes;

use std::time::Duration;

use clap::Args;
use serde_json::json;
use tercet_clearing::Notice;
use tercet_clearing::day::day_of;
use tercet_clearing::ends::close_entry;
use tercet_clearing::geo::{Reach, WITHOUT_REMOTE_SITE, append_geo};
use tercet_clearing::overrides::{Doubt, Finding, Overrides};
use tercet_ledger::doubts::Ending;
use tercet_ledger::records::PACK_WITH_SEQS;
use tercet_proto::canonical::{BusinessDate, DayRecord, SealView};
use tercet_proto::client::{Client, ClientError, Progress};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_proto::v1::Consistency;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::get_entry_request::By;

use self::votes::{Agreement, Members};
use super::doubts::{self, CareArgs, Outlook};
use super::{ending, open_late_session};
use crate::common::connect::EndpointArgs;
use crate::common::exit::{Exit, Failure};
use crate::common::frozen::progress;
use crate::common::once::{self, append, append_named, is_refused_as, parse_date};
use crate::common::output::{counted, hex, notify, print};

/// How long the remaining nodes may take once a majority agrees, in seconds.
const DEFAULT_WAIT: u64 = 10;

/// Arguments of `tercet day seal`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet day seal 2026-01-05 --journal interbank --close-late
  tercet day seal 2026-01-05 --journal interbank --close-late --dry-run

Asks every node for the day hash, and needs an equal one from a majority of the voters. Then it appends a DAY_SEAL entry as class geo, for
older unsealed dates first, and prints the hash. A repetition appends nothing. The exit code is 5 if the nodes' hashes give no majority.")]
pub(crate) struct SealArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// The journal
    #[arg(long, value_name = "NAME")]
    journal: String,
    /// A business date that is cut off
    #[arg(value_name = "YYYY-MM-DD", value_parser = parse_date)]
    date: String,
    /// First closes the date's late session, if it is open; that cannot be taken back
    #[arg(long)]
    close_late: bool,
    /// Seconds that the other nodes may take once a majority agrees
    #[arg(long, value_name = "SECONDS", default_value_t = DEFAULT_WAIT, value_parser = clap::value_parser!(u64).range(0..=86_400))]
    wait: u64,
    #[command(flatten)]
    care: CareArgs,
    /// Prints one JSON object a date
    #[arg(long)]
    json: bool,
}

/// A date that is sealed.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Sealed {
    /// Its record, whose hash is the day hash.
    pub record: DayRecord,
    /// The DAY_SEAL entry.
    pub seq: u64,
    /// Whether it was sealed before.
    pub replayed: bool,
    /// The nodes that have computed this record.
    pub agreed: Vec<String>,
    /// Those that have computed another one.
    pub different: Vec<String>,
    /// Those that have given none.
    pub silent: Vec<String>,
}

/// How dates of a journal are sealed.
struct Sealing<'a> {
    client: &'a Client,
    journal: &'a str,
    close_late: bool,
    overrides: Overrides,
    wait: Duration,
    progress: Progress<'a>,
}

/// Says that a date is sealed, with its day hash on a second line.
pub fn describe(journal: &str, sealed: &Sealed) -> String {
    let Sealed { record, seq, .. } = sealed;
    let entries = counted(record.booked + record.refused, "entry", "entries");
    let nodes = counted(sealed.agreed.len() as u64, "node", "nodes");
    let before = if sealed.replayed { " (it was done before)" } else { "" };
    let (date, hash) = (record.date, hex(&record.hash()));
    format!(
        "{journal}: {date} is sealed by seq {seq}{before}: {entries}, computed by {nodes}\nday hash {hash}"
    )
}

fn in_json(journal: &str, sealed: &Sealed) -> String {
    let Sealed { record, seq, replayed, agreed, different, silent } = sealed;
    let told = json!({
        "journal": journal,
        "date": record.date.to_string(),
        "day_hash": hex(&record.hash()),
        "previous_day_hash": hex(&record.previous_day_hash),
        "seq": seq,
        "replayed": replayed,
        "agreed": agreed,
        "different": different,
        "silent": silent,
    });
    told.to_string()
}

/// Seals a date.
///
/// # Errors
/// What the cluster refused, or why it cannot be reached. Exit code 5 if the nodes' hashes give no majority.
pub(crate) async fn seal(args: SealArgs) -> Result<(), Failure> {
    let SealArgs { endpoint, journal, date, close_late, wait, care, json } = &args;
    let (client, progress, wait) = (&endpoint.connect()?, &progress(*json), Duration::from_secs(*wait));
    let sealing =
        Sealing { client, journal, close_late: *close_late, overrides: care.anyway.given()?, wait, progress };
    care.weigh(client, vec![Box::pin(sealing.outlook(date)).await?], *json).await?;
    if care.dry_run {
        return Ok(());
    }
    let show = if *json { in_json } else { describe };
    Box::pin(sealing.through(date, |sealed| print(&show(journal, sealed)))).await.map(drop)
}

impl Sealing<'_> {
    /// What sealing a date would do. It is refused as the sealing itself would be.
    async fn outlook(&self, date: &str) -> Result<Outlook<'_>, Failure> {
        let mut outlook = Outlook { journal: self.journal, ..Outlook::default() };
        let (mut dates, mut earlier) = (Vec::new(), date.to_owned());
        if let Some(late) = self.late_to_close(date).await? {
            outlook.effects.push(ending(&late));
            outlook.endings.push(Ending::Session(late.number));
            dates.push(date.to_owned());
            // The cut-off has frozen the date before, which is so the newest frozen one.
            earlier = match self.day("").await {
                Err(error)
                    if [Reason::DayOpen, Reason::DayNotFound].iter().any(|it| is_refused_as(&error, *it)) =>
                {
                    String::new()
                }
                answer => Some(day_of(&answer?)?.0.date).filter(|it| **it < *date).unwrap_or_default(),
            };
        }
        while !earlier.is_empty() {
            let (day, _) = day_of(&self.day(&earlier).await?)?;
            if day.seal_seq != 0 {
                let done = format!("{date} is sealed by seq {}, so nothing would be appended", day.seal_seq);
                outlook.effects.extend(dates.is_empty().then_some(done));
                break;
            }
            dates.push(std::mem::replace(&mut earlier, day.previous_date));
        }
        dates.reverse();
        outlook.endings.extend(dates.iter().filter_map(|date| BusinessDate::parse(date)).map(Ending::Seal));
        outlook.effects.extend(dates.iter().map(|date| format!("{date} would be sealed")));
        let journal = self.settings().await?;
        if let Some(first) = dates.first().filter(|_| journal.days() == v1::DaysRule::Sessions) {
            outlook.findings = doubts::of_seal(self.client, self.journal, first.as_str()..=date).await?;
        }
        Ok(outlook)
    }

    async fn through(
        &self,
        date: &str,
        show: impl Fn(&Sealed) -> Result<(), Failure>,
    ) -> Result<Vec<Sealed>, Failure> {
        let mut days = vec![self.frozen(date).await?];
        while let Some(later) = days.last().filter(|day| day.seal_seq == 0 && !day.previous_date.is_empty()) {
            let (earlier, _) = day_of(&self.day(&later.previous_date).await?)?;
            if earlier.seal_seq != 0 {
                break;
            }
            days.push(earlier);
        }
        let group = self.client.get_journal(self.journal, Consistency::Linearizable).await?.group;
        let (mut members, mut done) = (Members::of(self.client, group).await?, Vec::new());
        for day in days.iter().rev() {
            let sealed = self.one(day, &mut members).await;
            let sealed = sealed.map_err(|failure| after(&done, failure.while_doing(&day.date)))?;
            show(&sealed)?;
            done.push(sealed);
        }
        Ok(done)
    }

    fn request(&self, date: &str) -> v1::GetDayRequest {
        v1::GetDayRequest { journal: self.journal.to_owned(), date: date.to_owned(), ..Default::default() }
    }

    async fn day(&self, date: &str) -> Result<v1::GetDayResponse, ClientError> {
        self.client.day(&self.request(date), self.progress).await
    }

    /// The date, once it is frozen.
    async fn frozen(&self, date: &str) -> Result<v1::Day, Failure> {
        if let Some(late) = self.late_to_close(date).await? {
            self.close(late).await?;
        }
        Ok(day_of(&self.day(date).await?)?.0)
    }

    /// The session that keeps a date from being frozen. The date is asked for first, so that a cluster that cannot seal keeps that session.
    async fn late_to_close(&self, date: &str) -> Result<Option<v1::Session>, Failure> {
        let mut refusal = match self.day(date).await {
            Err(ClientError::Refused(refusal)) if refusal.reason == Reason::DayOpen => refusal,
            answer => return answer.map(|_| None).map_err(Failure::from),
        };
        let journal = self.settings().await?;
        // The advice below takes the place of that for its cause.
        refusal.metadata.clear();
        if journal.business_date.as_str() <= date {
            refusal.message = format!("{date} is not cut off: `tercet day cut` ends it");
            return Err(Failure::refused(refusal));
        }
        let has_sessions = journal.days() == v1::DaysRule::Sessions;
        let late = if has_sessions { open_late_session(self.client, self.journal).await? } else { None };
        match late.filter(|late| late.business_date == date) {
            Some(late) if self.close_late => Ok(Some(late)),
            Some(late) => {
                refusal.message =
                    format!("session {} of {date} is still open: --close-late closes it", late.number);
                Err(Failure::refused(refusal))
            }
            // Somebody else has just frozen it.
            None => Ok(None),
        }
    }

    /// Appends the entry that `tercet session close` does.
    async fn close(&self, late: v1::Session) -> Result<(), ClientError> {
        let entry = close_entry(late.number, &late.business_date);
        match append_named(self.client, entry, |entry| append(self.client, self.journal, entry)).await {
            Err(ClientError::Refused(refusal)) if refusal.reason == Reason::SessionClosed => Ok(()),
            answer => answer.map(drop),
        }
    }

    async fn one(&self, day: &v1::Day, members: &mut Members) -> Result<Sealed, Failure> {
        let request = self.request(&day.date);
        let asked = members.ask(self.client, &request, self.wait, self.progress).await;
        let Agreement { record, agreed, different, silent } = asked?;
        let date = record.date;
        self.accept_minority(date, &different).await?;
        for (node, why) in &silent {
            notify(Notice::NodeSilent, &format!("{node} gives no day hash for {date}: {why}"));
        }
        let (receipt, reach) = match self.place(&record, day.seal_seq).await {
            // Somebody else may have just sealed it under another key.
            Err(failure)
                if failure.refusal.as_ref().is_some_and(|told| told.reason == Reason::SealConflict) =>
            {
                match day_of(&self.day(&day.date).await?)?.0.seal_seq {
                    0 => return Err(failure),
                    seq => self.place(&record, seq).await?,
                }
            }
            placed => placed?,
        };
        let risk = format!(
            "the seal (seq {}) is not at the remote site, so a takeover could change the day",
            receipt.seq
        );
        match reach {
            Reach::EverySite => {}
            Reach::Alone => notify(
                Notice::OneSite,
                &format!("after the takeover, the seal of {date} is in one site only"),
            ),
            Reach::CityOnly if self.may_stay_in_city(date).await? => {
                notify(Notice::Overridden, &format!("{date}: {risk}"))
            }
            Reach::CityOnly if self.settings().await?.has_emergency_policy => {
                notify(Notice::SiteLost, &format!("{date}: {risk}"))
            }
            Reach::CityOnly => {
                let advice = format!("repeat the command when that site is back; {WITHOUT_REMOTE_SITE}");
                let exit = if receipt.replayed { Exit::Refused } else { Exit::InPart };
                return Err(Failure::new(exit, format!("{risk}; {advice}")));
            }
        }
        let names = |nodes: Vec<(String, String)>| nodes.into_iter().map(|(name, _)| name).collect();
        let (different, silent) = (names(different), names(silent));
        Ok(Sealed { record, seq: receipt.seq, replayed: receipt.replayed, agreed, different, silent })
    }

    /// Refuses a date for which some nodes compute another hash than the majority, unless that is overridden.
    async fn accept_minority(
        &self,
        date: BusinessDate,
        different: &[(String, String)],
    ) -> Result<(), Failure> {
        if different.is_empty() {
            return Ok(());
        }
        let told = different
            .iter()
            .map(|(node, hash)| format!("{node} computes another day hash for {date}, {hash}"));
        let message = format!("{}: run `tercet verify`", told.collect::<Vec<_>>().join("; "));
        let findings =
            [Finding { doubt: Doubt::HashDiffers, subject: Ending::Seal(date).to_string(), message }];
        let journal = self.settings().await?;
        self.overrides.check(self.client, &journal, &findings).await?;
        self.overrides.record(self.client, &journal, &findings).await?;
        notify(Notice::Overridden, &findings[0].message);
        Ok(())
    }

    /// Appends the seal, or sends the one with `seal_seq` again for its receipt.
    async fn place(&self, record: &DayRecord, seal_seq: u64) -> Result<(v1::Receipt, Reach), Failure> {
        let (date, previous_day_hash) = (record.date, record.previous_day_hash);
        let seal = SealView { date, day_hash: record.hash(), previous_day_hash };
        let body = Some(Body::DaySeal(Box::new(seal.to_proto())));
        let entry = if seal_seq == 0 {
            let (key, business_date) = (format!("seal-{date}"), date.to_string());
            let mark = v1::References { instruction_id: PACK_WITH_SEQS.to_owned(), ..Default::default() };
            v1::Entry {
                key,
                references: Some(mark),
                kind: Kind::DaySeal.into(),
                business_date,
                body: body.clone(),
                ..Default::default()
            }
        } else {
            once::get(self.client, self.journal, By::Seq(seal_seq)).await?.entry.unwrap_or_default()
        };
        if entry.body != body {
            let why = format!(
                "seq {seal_seq} has sealed another hash than a majority computes: run `tercet verify`"
            );
            return Err(Failure {
                exit: Exit::Verification,
                ..Failure::refused(Refusal::new(Reason::DayMismatch, "", why))
            });
        }
        Ok(append_geo(self.client, self.journal, &entry, self.may_stay_in_city(date).await?).await?)
    }

    async fn settings(&self) -> Result<v1::Journal, ClientError> {
        self.client.get_journal(self.journal, Consistency::Linearizable).await
    }

    async fn may_stay_in_city(&self, date: BusinessDate) -> Result<bool, ClientError> {
        let journal = self.settings().await?;
        self.overrides.may_stay_in_city(self.client, &journal, Ending::Seal(date).to_string()).await
    }
}

/// A failure after this run has sealed older dates: then it is not true that nothing was done.
fn after(done: &[Sealed], mut failure: Failure) -> Failure {
    if let Some(last) = done.iter().rfind(|sealed| !sealed.replayed) {
        failure.exit = if matches!(failure.exit, Exit::Unknown | Exit::Verification) {
            failure.exit
        } else {
            Exit::InPart
        };
        failure
            .message
            .push_str(&format!("\nsealed through {}; repeat the command for the rest", last.record.date));
    }
    failure
}
