//! `tercet statement`: an account's booked postings between two business dates, as a table, CSV, camt.053 or JSON.

mod stream;

use std::io::Write;
use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args, ValueEnum};
use tercet_clearing::Notice;
use tercet_clearing::amounts::minor_units;
use tercet_clearing::statement::{Keep, Loaded, OutputError, Section, clearing_house, load};
use tercet_iso20022::write::camt::Account;
use tercet_iso20022::write::camt053::Balance;
use tercet_iso20022::write::xml::Heading;
use tercet_proto::client::Client;
use tercet_proto::v1;
use tercet_proto::v1::posting::Side;

use self::stream::stream_out;
use crate::common::connect::EndpointArgs;
use crate::common::exit::{Exit, Failure};
use crate::common::frozen::{check_period, describe_period, json_array, json_of, progress, unread_holds};
use crate::common::once::parse_date;
use crate::common::output::{Column, notify, printable, utc, warn_if_odd, write_table};
use crate::money::format_amount;

/// The forms of a statement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Format {
    Table,
    Csv,
    #[value(name = "camt053", aliases = ["camt.053", "camt", "xml"])]
    Camt053,
    Json,
}

/// Arguments of `tercet statement`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("form").args(["format", "csv", "camt053", "json"]), after_help = "\
Examples:
  tercet statement ICBKCNBJ --journal interbank --from 2026-01-05 --to 2026-01-09
  tercet statement ICBKCNBJ --journal interbank --from 2026-01-05 --to 2026-01-05 --format camt053 --out statement.xml
  tercet statement ICBKCNBJ --journal interbank --csv > today.csv

Shows the opening balance, each booked posting with its running balance, and the closing balance, for each currency. A balance is
credits - debits. Postings count on the business date in which they are booked. A warning says when dates are not frozen yet.
Exit code 3: the journal has no such account. Exit code 6: the statement is written, but lacks the references of offloaded holds.")]
pub(crate) struct StatementArgs {
    #[command(flatten)]
    pub(crate) endpoint: EndpointArgs,
    /// The journal
    #[arg(long, value_name = "NAME")]
    journal: String,
    /// The account
    #[arg(value_name = "ACCOUNT")]
    account: String,
    /// The first date; without it the same as --to
    #[arg(long, value_name = "YYYY-MM-DD", value_parser = parse_date)]
    from: Option<String>,
    /// The last date; without it the journal's business date
    #[arg(long, value_name = "YYYY-MM-DD", value_parser = parse_date)]
    to: Option<String>,
    /// Only this currency
    #[arg(long, value_name = "CODE")]
    currency: Option<String>,
    /// The form; without it that of the extension of --out (.csv, .xml, .json), or else a table
    #[arg(long, value_enum, ignore_case = true)]
    format: Option<Format>,
    /// The same as --format csv
    #[arg(long)]
    csv: bool,
    /// The same as --format camt053
    #[arg(long)]
    camt053: bool,
    /// Prints one JSON object: `period`, `balances` and `lines`, with amounts in minor units
    #[arg(long)]
    json: bool,
    /// Puts a head.001 before the camt.053
    #[arg(long)]
    envelope: bool,
    /// Fetches so many lines a call, so that a broken connection repeats only one page. The output is the same
    #[arg(long, value_name = "LINES", value_parser = clap::value_parser!(u32).range(1..))]
    page_size: Option<u32>,
    /// Writes to this file instead of standard output
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
}

impl StatementArgs {
    fn chosen_format(&self) -> Format {
        let flags = [(self.csv, Format::Csv), (self.camt053, Format::Camt053), (self.json, Format::Json)];
        let flagged = flags.into_iter().find_map(|(is_set, format)| is_set.then_some(format));
        let extension = self.out.as_deref().and_then(Path::extension).and_then(|text| text.to_str());
        let named = extension.and_then(|text| Format::from_str(text, true).ok());
        let other = if self.envelope { Format::Camt053 } else { Format::Table };
        self.format.or(flagged).or(named).unwrap_or(other)
    }
}

/// Shows a statement.
///
/// # Errors
/// What the cluster refused, or why it cannot be reached; the output cannot be written.
pub(crate) async fn statement(client: Client, args: StatementArgs) -> Result<(), Failure> {
    let format = args.chosen_format();
    if args.envelope && format != Format::Camt053 {
        return Err(Failure::input("--envelope is only for --format camt053"));
    }
    check_period(args.from.as_deref(), args.to.as_deref())?;
    warn_if_odd(&args.account);
    let request = v1::GetStatementRequest {
        journal: args.journal,
        account: args.account,
        from_date: args.from.unwrap_or_default(),
        to_date: args.to.unwrap_or_default(),
        currency: args.currency.unwrap_or_default().to_ascii_uppercase(),
        page_size: args.page_size.unwrap_or(0),
        ..Default::default()
    };
    // The other forms begin when all pages are there: a table needs its widths, and a CSV that broke off could pass for a statement.
    let keep = if format == Format::Camt053 { Keep::FirstPage } else { Keep::All };
    let waiting = progress(args.json);
    let loaded = load(&client, &request, keep, &waiting).await?;
    let statement = &loaded.statement;
    let period = &statement.period;
    if !period.frozen {
        let (last, seq) = (printable(&period.to_date), period.as_of_seq);
        notify(
            Notice::NotFinal,
            &format!(
                "{last} is not frozen: this is the statement as of seq {seq}, and later entries may add to it"
            ),
        );
    }
    let sections = loaded.sections()?;
    let path = args.out.as_deref();
    match format {
        Format::Table => {
            stream_out(path, async |out: &mut dyn Write| write_tables(out, &loaded, &sections)).await?
        }
        Format::Csv => stream_out(path, async |out: &mut dyn Write| loaded.write_csv(out, &sections)).await?,
        Format::Json => {
            let (period, balances) =
                (json_of(period, "Period")?, json_array(&statement.balances, "DayBalance")?);
            let write = async |out: &mut dyn Write| {
                write!(out, r#"{{"period":{period},"balances":{balances},"lines":["#)?;
                for (at, line) in loaded.lines(None).enumerate() {
                    let line = json_of(&*line?, "StatementLine")
                        .map_err(|it| tercet_clearing::Failure::failed(it.message))?;
                    write!(out, "{}{line}", if at > 0 { "," } else { "" })?;
                }
                Ok(writeln!(out, "]}}")?)
            };
            stream_out(path, write).await?;
        }
        Format::Camt053 => {
            let owner = sections.iter().map(|section| section.account.owner).find(|owner| !owner.is_empty());
            let heading = Heading {
                id: &loaded.message_id(&request),
                created_us: tercet_base::clock::now_s().saturating_mul(1_000_000),
                from: &clearing_house(&client, &loaded.journal.name, u64::MAX).await?,
                to: owner.unwrap_or(&request.account),
                envelope: args.envelope,
            };
            let write = async |out: &mut dyn Write| loaded.write_camt(out, &sections, &heading).await;
            stream_out(path, write).await?;
        }
    }
    loaded.first_unread_hold.map_or(Ok(()), |seq| Err(Failure::new(Exit::InPart, unread_holds(seq))))
}

fn write_tables(
    out: &mut dyn Write,
    loaded: &Loaded<'_>,
    sections: &[Section<'_>],
) -> Result<(), OutputError> {
    let mut columns = vec![Column::Text("date"), Column::Number("seq")];
    columns.extend(["time", "kind", "counterparty", "reference"].map(Column::Text));
    columns.extend(["debit", "credit", "balance"].map(Column::Number));
    for (at, section) in sections.iter().enumerate() {
        let Account { name, currency, digits, .. } = section.account;
        let balance = |what: &str, balance: Balance<'_>| {
            let amount = format_amount(balance.amount, digits);
            [Ok([balance.date, "", "", what, "", "", "", "", &amount].map(str::to_owned).to_vec())]
        };
        let rows = || {
            let lines = loaded.lines(Some(currency)).map(|line| row_of(&*line?, digits));
            balance("opening", section.opening)
                .into_iter()
                .chain(lines)
                .chain(balance("closing", section.closing))
        };
        let title =
            printable(&format!("{name} in {currency}, {}", describe_period(&loaded.statement.period)));
        writeln!(out, "{}{title}", if at > 0 { "\n" } else { "" })?;
        write_table(out, &columns, rows)?;
    }
    Ok(())
}

fn row_of(line: &v1::StatementLine, digits: u32) -> Result<Vec<String>, OutputError> {
    let amount = format_amount(line.amount.into(), digits);
    let (debit, credit) =
        if line.side() == Side::Debit { (amount, String::new()) } else { (String::new(), amount) };
    Ok(vec![
        line.date.clone(),
        line.seq.to_string(),
        utc(line.recorded_at_us - line.recorded_at_us.rem_euclid(1_000_000)),
        line.kind().as_str_name().to_owned(),
        line.counterparty.clone(),
        reference_of(line).to_owned(),
        debit,
        credit,
        format_amount(minor_units(&line.balance)?, digits),
    ])
}

/// The one name of a line that a person is most likely to know.
fn reference_of(line: &v1::StatementLine) -> &str {
    let ids = line.references.iter().flat_map(|ids| [&ids.transaction_id, &ids.end_to_end_id, &ids.uetr]);
    let mut names = line.settlement.iter().map(|settlement| &settlement.reference).chain(ids);
    names.find(|name| !name.is_empty() && *name != "NOTPROVIDED").unwrap_or(&line.key)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Verb {
        #[command(flatten)]
        args: StatementArgs,
    }

    #[test]
    fn a_flag_decides_the_form_before_the_name_of_the_file() {
        for (flags, format) in [
            ("", Some(Format::Table)),
            ("--out a.txt", Some(Format::Table)),
            ("--out a.CSV", Some(Format::Csv)),
            ("--out a.xml", Some(Format::Camt053)),
            ("--out a.xml --json", Some(Format::Json)),
            ("--format camt.053", Some(Format::Camt053)),
            ("--envelope", Some(Format::Camt053)),
            ("--csv --json", None),
        ] {
            let verb = Verb::try_parse_from(format!("verb A --journal j {flags}").split_whitespace());
            assert_eq!(verb.ok().map(|verb| verb.args.chosen_format()), format, "{flags}");
        }
    }
}
