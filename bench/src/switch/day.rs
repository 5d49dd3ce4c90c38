//! The parts `lookups` and `seal`: commands whose time may grow with the payments of a business day.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::{self, Entry, SessionClose};

use super::journal::{BANKS, Journal, postings, uetr};
use super::program::Program;
use super::{Clusters, SwitchArgs, alternating};
use crate::bed::{Bed, note};
use crate::clearing::{NEXT_DATE, bank, cutoff, entry};
use crate::load::{BUSINESS_DATE, CURRENCY};
use crate::plot::grouped;
use crate::report::median;
use crate::targets::Row;

const LOOKUPS: [&str; 3] = ["find", "statement", "import"];
/// The first cut-off opens the next date's session, and then this one.
const LATE_SESSION: u32 = 3;

/// A journal whose first business date has many payments.
struct Day {
    journal: Journal,
    payments: usize,
    imported: usize,
    /// The journal's business date.
    date: &'static str,
}

impl Day {
    async fn load(args: &SwitchArgs, bed: &Bed, name: &'static str, payments: usize) -> Result<Self> {
        note(&format!("booking {payments} payments"));
        let day =
            Self { journal: Journal::create(bed, name).await?, payments, imported: 0, date: BUSINESS_DATE };
        day.debit_quiet_bank().await?;
        if !args.cold {
            day.journal.find(0, false).await?;
        }
        day.journal.fill(Kind::Payment, 0..payments).await?;
        Ok(day)
    }

    /// Books the one entry that the statement of this date shows.
    async fn debit_quiet_bank(&self) -> Result<()> {
        let (mut postings, business_date) = (postings(0), self.date.to_owned());
        postings[0].account = bank(BANKS);
        let entry = Entry { postings, business_date, ..entry(format!("quiet-{}", self.date), Kind::Payment) };
        self.journal.book(0, vec![entry]).await?;
        Ok(())
    }

    async fn cut_off(&mut self) -> Result<()> {
        self.journal.book(0, vec![cutoff()]).await.context("the cut-off")?;
        self.date = NEXT_DATE;
        self.debit_quiet_bank().await
    }

    async fn freeze(&self) -> Result<()> {
        let body = Some(Body::Session(Box::new(SessionClose { number: LATE_SESSION })));
        let close = Entry { body, ..entry("close-late".to_owned(), Kind::Session) };
        self.journal.book(0, vec![close]).await.context("closing the late session")?;
        Ok(())
    }

    /// Makes each of [`LOOKUPS`] once, and checks its answer. Returns their times in milliseconds.
    async fn look_up(&mut self, program: &Program, bed: &Bed) -> Result<[f64; 3]> {
        let (name, date) = (self.journal.name, self.date);
        let only = |list: &Value| {
            list.as_array().filter(|all| all.len() == 1).map(|all| all[0].to_string()).unwrap_or_default()
        };
        self.imported += 1;
        // Another payment each time, so that no cache of answers helps.
        let wanted = uetr((self.payments / 2 + self.imported * 104_729) % self.payments);
        let (found, find) = program.timed(bed, name, &["find", &wanted]).await?;
        ensure!(
            only(&found["entries"]).contains(&wanted),
            "`find {wanted}` should show one payment: {found}"
        );

        let (shown, statement) = program.timed(bed, name, &["statement", &bank(BANKS)]).await?;
        ensure!(
            only(&shown["lines"]).contains(&format!("quiet-{date}")),
            "`statement` should show one entry: {shown}"
        );

        let (number, file) = (self.payments + self.imported, program.file("row.csv")?);
        let row = format!(
            "T{number},{date},{},{},{}.00,{CURRENCY},{}",
            bank(1),
            bank(2),
            self.imported,
            uetr(number)
        );
        std::fs::write(&file, format!("id,date,from,to,amount,currency,uetr\n{row}\n"))
            .with_context(|| file.clone())?;
        std::fs::write(format!("{file}.done"), "").with_context(|| format!("the marker of {file}"))?;
        let (answer, import) = program.timed(bed, name, &["import", &file, "--any-sender"]).await?;
        let booked = self.journal.find(number, false).await?;
        ensure!(
            matches!(&booked[..], [one] if one.refused.is_none()),
            "`import` should book one payment: {answer}"
        );
        Ok([find, statement, import].map(|took| took.as_secs_f64() * 1e3))
    }
}

/// Times the look-ups in two journals of one cluster. After each event only the first ones are made, on the large day first.
pub(super) async fn lookups(args: &SwitchArgs, program: &Program, bed: &mut Bed) -> Result<Vec<Row>> {
    let memory = |when: &str, bed: &Bed| {
        anyhow::Ok(Row::new(format!("a node's peak memory {when}, MiB"), bed.nodes.peak_mebibytes()?))
    };
    let small = Day::load(args, bed, "small", args.day / 10).await?;
    let mut rows = vec![memory("with the small day", bed)?];
    let mut days = [Day::load(args, bed, "large", args.day).await?, small];
    rows.push(memory("with both days", bed)?);
    bed.find_leader().await?;
    rows.extend(compare("open day", args.rounds, &mut days, program, bed).await?);
    bed.kill_leader().await?;
    // The failover has ended when the new leader books entries.
    days[0].journal.book(0, vec![entry("after-failover".to_owned(), Kind::Note)]).await?;
    rows.extend(compare("after a failover", 1, &mut days, program, bed).await?);
    for day in days.iter_mut().rev() {
        day.cut_off().await?;
    }
    rows.extend(compare("after the cut-off", 1, &mut days, program, bed).await?);
    for day in days.iter().rev() {
        day.freeze().await?;
    }
    rows.extend(compare("after the late session", 1, &mut days, program, bed).await?);
    rows.push(memory("after the look-ups", bed)?);
    Ok(rows)
}

async fn compare(
    when: &str,
    rounds: usize,
    days: &mut [Day; 2],
    program: &Program,
    bed: &Bed,
) -> Result<Vec<Row>> {
    let mut times: [Vec<[f64; 3]>; 2] = Default::default();
    for side in alternating(2, rounds) {
        times[side].push(days[side].look_up(program, bed).await.with_context(|| when.to_owned())?);
    }
    let rows = LOOKUPS.iter().enumerate().flat_map(|(at, lookup)| {
        let [large, small] =
            times.each_ref().map(|rounds| median(rounds.iter().map(|round| round[at]).collect()).round());
        let row =
            |day: &Day, ms| Row::new(format!("{when}: {lookup} at {}, ms", grouped(day.payments as f64)), ms);
        [row(&days[1], small), row(&days[0], large).at_most(2.0 * small + 50.0)]
    });
    Ok(rows.collect())
}

/// Times the seal beside each rate of payments. A date can be sealed only once, so every turn has a new cluster.
pub(super) fn seals(clusters: &mut Clusters<'_>) -> Result<Vec<Row>> {
    let (args, program) = (clusters.args, clusters.program);
    let mut seconds = vec![Vec::new(); args.seal_rates.len()];
    for side in alternating(seconds.len(), args.rounds) {
        seconds[side].push(clusters.run(async |bed| seal(args, program, bed, args.seal_rates[side]).await)?);
    }
    let name = |rate: &u32| format!("seal of {} beside {rate} payments/s, s", grouped(args.day as f64));
    Ok(args
        .seal_rates
        .iter()
        .zip(seconds)
        .map(|(rate, seconds)| Row::new(name(rate), median(seconds)))
        .collect())
}

async fn seal(args: &SwitchArgs, program: &Program, bed: &mut Bed, rate: u32) -> Result<f64> {
    let mut day = Day::load(args, bed, "large", args.day).await?;
    bed.find_leader().await?;
    day.cut_off().await?;
    let journal = &day.journal;
    let words = ["day", "seal", BUSINESS_DATE, "--close-late", "--anyway=unsettled", "--reason=a benchmark"];
    let sealing = program.timed(bed, journal.name, &words);
    let ((answer, took), _) = journal.beside_payments(rate, args.day, day.date, sealing).await?;
    ensure!(
        answer["different"].as_array().is_some_and(Vec::is_empty),
        "the nodes disagree on the day hash: {answer}"
    );
    let request = v1::GetDayRequest { journal: journal.name.to_owned(), ..Default::default() };
    let sealed = journal.client(0).day(&request, &|_| ()).await?.day.unwrap_or_default();
    ensure!(
        sealed.seal_seq > 0 && sealed.booked > args.day as u64,
        "the day is not sealed with its payments: {sealed:?}"
    );
    Ok(took.as_secs_f64())
}
