//! Books the payments and returns of ISO 20022 messages, CSV and xlsx files, and answers each of them.
//!
//! Invariants:
//! - The same payments again book nothing and get their first answers, however the files are named or saved.
//! - Payments are booked in the order of the files, and returns after all payments.
//! - A message is answered only when the outcome of all its transactions is known.
//! - Memory does not grow with the number of files: one large file is held at a time, or a few MiB of small ones.
//!
//! | module | purpose |
//! |---|---|
//! | `files`, `complete`, `input` | which files are read, whether they are whole, and what they hold |
//! | `check` | shows that, without a cluster |
//! | `production` | what a production journal demands of an order and its files |
//! | `route` | who pays whom, and what is never booked |
//! | `books`, `calendar` | the journal and its dates |
//! | `init`, `names`, `relays` | how `--init` makes them |
//! | `keys`, `entries`, `payload` | the entry of a transaction |
//! | `sources` | the transaction of an entry, for `tercet deliver` |
//! | `returns`, `groups`, `originals`, `held`, `paid` | the payments of a return |
//! | `twins`, `versions`, `rejections` | what repeats a payment or a message, and what was rejected before |
//! | `details`, `columns`, `repetitions` | what only looks like a repetition, and what may be one |
//! | `guard`, `history`, `claims`, `summary` | finds those in the journal, also while another import runs |
//! | `send`, `slots` | books entries in order, and decides about keys that are taken |
//! | `run` | takes the files through these steps |
//! | `causes`, `verdict`, `answers`, `report` | what has become of a transaction, for its bank and for the user |

mod answers;
mod books;
mod calendar;
mod causes;
mod check;
mod claims;
mod columns;
mod complete;
mod details;
mod entries;
mod files;
mod groups;
mod guard;
mod held;
mod history;
mod init;
mod input;
mod keys;
mod legacy;
mod names;
mod originals;
mod paid;
mod payload;
mod production;
mod rejections;
mod relays;
mod repetitions;
mod report;
mod returns;
mod route;
mod run;
mod send;
mod slots;
pub(crate) mod sources;
mod summary;
mod twins;
mod verdict;
mod versions;

use std::path::PathBuf;
use std::sync::Arc;

use tercet_iso20022::table::Options;

use self::answers::Answers;
use self::books::Books;
pub use self::check::{CheckedPart, Refusals};
use self::files::InputFile;
use self::input::{Reader, Rules};
pub(crate) use self::keys::is_imported;
pub use self::payload::Payload;
use self::report::Report;
pub use self::report::{Described, Finding, Listener, Recorded, Tally};
pub(crate) use self::versions::definition_key;
use crate::context::{Context, Host};
use crate::failure::Failure;
use crate::house::DEFAULT_HOUSE;
use crate::overrides::Overrides;
use crate::participants::Banks;

/// What to import, and how.
#[derive(Debug, Clone, Default)]
pub struct Order {
    /// Files and folders.
    pub paths: Vec<PathBuf>,
    /// Whether the journal, currencies and banks that the files need are made.
    pub init: bool,
    /// The clearing house's name. None: the journal's.
    pub system: Option<String>,
    /// The participant whose inbox this is.
    pub sender: Option<String>,
    /// Whether the files may debit any bank. A production journal needs this or `sender`.
    pub any_sender: bool,
    /// The doubts that are overridden in a production journal, for the files that `paths` names itself.
    pub overrides: Overrides,
    pub roll_late: bool,
    pub allow_test: bool,
    pub payload: Option<Payload>,
    /// Whether a changed row counts as the booked payment unless it certainly has another customer.
    pub assumes_same_customers: bool,
    /// Whether a file is held back until it is known to be complete.
    pub only_complete: bool,
    /// The transactions that the operator knows to be no repetitions, as `FILE` or `FILE#POSITION`.
    pub not_repeated: Vec<String>,
    /// The folder for the answers.
    pub answers: Option<PathBuf>,
    pub envelope: bool,
    pub table: Options,
}

/// The files of an order, as they were listed.
pub struct Import<'a> {
    order: &'a Order,
    files: Vec<InputFile>,
}

impl<'a> Import<'a> {
    pub fn list(host: &dyn Host, order: &'a Order) -> Result<Self, Failure> {
        let mut files = files::list(host, order)?;
        order.not_repeated.iter().try_for_each(|name| files::confirm(&mut files, name))?;
        Ok(Self { order, files })
    }

    fn reader<'f>(&self, host: &'f dyn Host, is_check: bool) -> Reader<'f> {
        let order = Arc::new(self.order.clone());
        let banks = Arc::new(Banks::new(&[], order.system.as_deref().unwrap_or(DEFAULT_HOUSE)));
        Reader::new(host, Rules { order, banks, currencies: Vec::new(), is_check, is_production: false })
    }

    fn bytes(&self) -> u64 {
        self.files.iter().map(|file| file.bytes).sum()
    }

    /// Reads the files without a journal. Returns a summary of each part, unless the listener takes the single findings.
    pub fn check(
        &self,
        host: &dyn Host,
        listener: &mut dyn Listener,
    ) -> Result<(Vec<CheckedPart>, Refusals), Failure> {
        listener.begin(self.bytes());
        check::check(&self.files, &mut self.reader(host, true), listener)
    }

    /// Books and answers the files. What is decided before a failure is answered, too.
    pub async fn run(
        &self,
        context: Context<'_>,
        journal: &str,
        listener: &mut dyn Listener,
    ) -> Result<Tally, Failure> {
        let order = self.order;
        let answers = order.answers.clone().map(|folder| Answers::new(context.host, folder, order.envelope));
        let answers = answers.transpose()?;
        let mut books = Books::open(context, journal, order).await?;
        let mut files = self.files.clone();
        if let Some(settings) = books.production() {
            production::check_order(order, settings, &books.banks)?;
            files.retain(|file| !complete::is_marker(&file.path, file.bytes, true));
        }
        let mut reader = self.reader(context.host, false).for_production(books.production().is_some());
        if order.init {
            init::init(&books, order, &files, &mut reader).await?;
            books = Books::open(context, journal, order).await?;
        }
        if order.roll_late {
            books.calendar.roll_closed_days()?;
        }
        reader.follow(&books.banks, &books.currencies);
        listener.begin(self.bytes());
        let mut report = Report::new(listener);
        books.answers = answers;
        let ended = Box::pin(run::run(&books, &files, &mut reader, &mut report)).await;
        let synced = books.answers.as_ref().map_or(Ok(()), Answers::sync);
        report.end(&books.journal, ended.and(synced))
    }
}
