//! Books the payments and returns of ISO 20022 messages, CSV and xlsx files, and answers each of them.
//!
//! Invariants:
//! - The same payments again book nothing and get their first answers, however the files are named or saved, and whatever has changed since.
//! - The ledger alone says what repeats a payment.
//! - Payments are booked in the order of the files, and returns after all payments.
//! - Nothing is booked or answered in a journal that lacks a rule, or while a recovery is open and that is not waived.
//! - A message is answered only when the outcome of all its transactions is known.
//! - Memory does not grow with the number of files: one large file is held at a time, or a few MiB of small ones.
//!
//! `run` takes the files through five stages, of which `decide` orders the middle three. The look-up comes before the draft, because an
//! answer is replayed before any rule runs.
//!
//! | stage | purpose | result |
//! |---|---|---|
//! | `read` | the files, their parts and transactions | `Part`, `Instruction` |
//! | `lookup` | earlier answers, and the payments of returns | `Slot`, `Found` |
//! | `draft` | the entry of a transaction | `Draft` |
//! | `book` | sends entries, and records rejections | `Outcome` |
//! | `answer` | tells the banks and the user | [`Tally`] |
//!
//! | module | purpose |
//! |---|---|
//! | `slots`, `verdict`, `causes`, `paid` | what the stages hand each other |
//! | `check` | shows what the files hold, without a cluster |
//! | `contents` | which entries came from a file |
//! | `sources` | the transaction of an entry, for `tercet deliver` |

mod answer;
mod book;
mod causes;
mod check;
mod contents;
mod decide;
mod draft;
mod lookup;
mod paid;
mod read;
mod run;
mod slots;
pub(crate) mod sources;
mod verdict;

use std::path::PathBuf;
use std::sync::Arc;

use tercet_iso20022::table::Options;
use tercet_ledger::doubts::import_during;
use tercet_proto::reason::Reason;
use tercet_proto::text::quote;

use self::answer::answers::Answers;
use self::answer::missing::{Needs, Present};
use self::answer::report::Report;
pub use self::answer::report::{Described, Finding, Listener, Recorded, Tally};
pub(crate) use self::book::definitions::definition_key;
pub use self::check::{CheckedPart, Refusals};
pub use self::contents::Contents;
pub(crate) use self::draft::keys::is_imported;
pub use self::draft::payload::Payload;
use self::lookup::books::Books;
pub use self::lookup::tombstones::{Fate, Tombstone, tombstone_note};
use self::read::files::{self, InputFile};
use self::read::input::{Part, Rules};
use crate::context::{Context, Host, Work};
use crate::failure::Failure;
use crate::house::DEFAULT_HOUSE;
use crate::once::is_refused_as;
use crate::overrides::Overrides;
use crate::participants::Banks;

/// The name by which `--column` says which column has the status of a row.
const STATUS: &str = "status";

/// What to import, and how.
#[derive(Debug, Clone, Default)]
pub struct Order {
    /// Files and folders.
    pub paths: Vec<PathBuf>,
    /// The clearing house's name. None: the journal's.
    pub system: Option<String>,
    /// The participant whose inbox this is.
    pub sender: Option<String>,
    /// Whether the files may debit any bank. An import needs this or `sender`.
    pub any_sender: bool,
    /// The doubts that are overridden, for the files that `paths` names itself.
    pub overrides: Overrides,
    pub roll_late: bool,
    pub allow_test: bool,
    pub payload: Option<Payload>,
    /// Whether a changed row counts as the booked payment unless it certainly has another customer.
    pub assumes_same_customers: bool,
    /// The transactions that the operator knows to be no repetitions, as `FILE` or `FILE#POSITION`.
    pub not_repeated: Vec<String>,
    /// Those that the operator rejects, in the same form.
    pub rejected: Vec<String>,
    /// Further statuses by which a row asks for its payment.
    pub pay_statuses: Vec<String>,
    /// The folder for the answers.
    pub answers: Option<PathBuf>,
    pub envelope: bool,
    pub table: Options,
}

impl Order {
    /// Whether a row's other columns are delivered to its bank.
    const fn keeps_columns(&self) -> bool {
        !matches!(self.payload, Some(Payload::None))
    }

    /// The header that the user has named as that of the status.
    fn status_column(&self) -> Option<&str> {
        self.table
            .columns
            .iter()
            .find(|(name, _)| name.eq_ignore_ascii_case(STATUS))
            .map(|(_, header)| header.as_str())
    }
}

/// The files of an order, as they were listed.
pub struct Import<'a> {
    order: &'a Order,
    files: Vec<InputFile>,
}

impl<'a> Import<'a> {
    pub fn list(host: &dyn Host, order: &'a Order) -> Result<Self, Failure> {
        let mut files = files::list(host, order)?;
        for name in &order.not_repeated {
            let (file, selection) = files::select(&mut files, &order.paths, "--not-repeated", name)?;
            file.confirmed.push(selection);
        }
        for name in &order.rejected {
            let (file, selection) = files::select(&mut files, &order.paths, "--reject", name)?;
            file.rejected.push(selection);
        }
        Ok(Self { order, files })
    }

    /// The rules by which the files are read without a journal.
    fn rules(&self) -> Rules {
        let banks = Arc::new(Banks::new(&[], self.system()));
        Rules { order: Arc::new(self.order.clone()), banks, ..Rules::default() }
    }

    fn system(&self) -> &str {
        self.order.system.as_deref().unwrap_or(DEFAULT_HOUSE)
    }

    /// Adds to a failure the commands that make what the files and their sender need.
    fn advise(&self, host: &dyn Host, mut failure: Failure, rules: &Rules, present: &Present<'_>) -> Failure {
        let (progress, mut needs) = (host.begin(Work::Reading(self.bytes())), Needs::default());
        for file in &self.files {
            let parts = rules.read(file);
            let usable = parts.iter().filter(|part| part.kind.moves_money());
            usable.flat_map(Part::transactions).for_each(|it| needs.add(&it));
            progress(file.bytes);
        }
        failure.message += &needs.advice(present);
        failure
    }

    /// Reads the journal, and refuses an order that it cannot take.
    async fn open<'c>(&self, context: Context<'c>, journal: &str) -> Result<(Books<'c>, Rules), Failure> {
        let (order, rules) = (self.order, Rules { needs_markers: true, ..self.rules() });
        if order.sender.is_none() && !order.any_sender {
            return Err(Failure::input(
                "say whose files these are with --sender ID, or give --any-sender if they may debit any bank",
            ));
        }
        let settings = match context.journals.journal_to_deliver(journal).await {
            Err(error) if is_refused_as(&error, Reason::JournalNotFound) => {
                let present = Present {
                    journal,
                    system: self.system(),
                    has_settlement_account: false,
                    currencies: &[],
                    banks: &rules.banks,
                    has_account: &|_| false,
                };
                return Err(self.advise(context.host, error.into(), &rules, &present));
            }
            settings => settings?,
        };
        let books = Books::open(context, settings, order).await?;
        order.overrides.weigh_recovery(books.client, &books.settings, import_during).await?;
        let rules = Rules { banks: Arc::clone(&books.banks), currencies: books.currencies.clone(), ..rules };
        // Its true payments would be answered with a rejection, and then be booked by the next import.
        if let Some(sender) = order.sender.as_deref().filter(|sender| !books.banks.knows_sender(sender)) {
            let failure = Failure::input(format!(
                "--sender: {} is no bank, alias or delegate of the journal {journal}; correct it, or declare it with `tercet account`",
                quote(sender)
            ));
            return Err(books.with_present(|present| self.advise(context.host, failure, &rules, present)));
        }
        Ok((books, rules))
    }

    fn bytes(&self) -> u64 {
        self.files.iter().map(|file| file.bytes).sum()
    }

    /// Reads the files without a journal. Returns a summary of each part, unless the listener takes the single findings.
    pub fn check(&self, listener: &mut dyn Listener) -> Result<(Vec<CheckedPart>, Refusals), Failure> {
        listener.begin(self.bytes());
        check::check(&self.files, &Rules { is_check: true, ..self.rules() }, listener)
    }

    /// Books and answers the files. What is decided before a failure is answered, too.
    pub async fn run(
        &self,
        context: Context<'_>,
        journal: &str,
        listener: &mut dyn Listener,
    ) -> Result<Tally, Failure> {
        let order = self.order;
        let (mut books, rules) = self.open(context, journal).await?;
        if order.roll_late {
            books.calendar.roll_closed_days()?;
        }
        let answers = order.answers.clone().map(|folder| Answers::new(context.host, folder, order.envelope));
        let answers = answers.transpose()?;
        listener.begin(self.bytes());
        let mut report = Report::new(listener);
        let ended = Box::pin(run::run(&books, answers.as_ref(), &self.files, &rules, &mut report)).await;
        let synced = answers.as_ref().map_or(Ok(()), Answers::sync);
        report.end(&books, ended.and(synced))
    }
}
