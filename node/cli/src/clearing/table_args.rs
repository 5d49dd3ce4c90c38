//! The flags that say how to read a file of payments, which every command that reads one has.

use clap::Args;
use tercet_calendar::Zone;
use tercet_iso20022::table::{DateOrder, DecimalMark, Options};
use tercet_iso20022::text::Encoding;

/// How to read XML, CSV and xlsx files. Most files need none of these.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct TableArgs {
    /// CSV, xlsx: reads the column NAME from the one with this header, or from the Nth with `#N`, as in `to=bank_to`
    #[arg(long = "column", value_name = "NAME=HEADER", value_parser = assignment)]
    columns: Vec<(String, String)>,
    /// CSV, xlsx: supplies the value of a column that the file lacks, as in `currency=CZK`
    #[arg(long = "set", value_name = "NAME=VALUE", value_parser = assignment)]
    values: Vec<(String, String)>,
    /// The encoding of files without a byte order mark or an XML declaration, such as gb18030, shift_jis or windows-1252 [default: utf-8]
    #[arg(long, value_name = "NAME")]
    encoding: Option<Encoding>,
    /// The time zone of the journal's business dates, such as Asia/Shanghai. It gives a time like 2026-01-05T23:30:00Z its date
    #[arg(long, value_name = "ZONE")]
    time_zone: Option<Zone>,
    /// CSV, xlsx: the order in dates such as 1/5/2026: dmy, mdy or ymd, or a pattern such as DD/MM/YYYY
    #[arg(long, value_name = "ORDER")]
    date_format: Option<DateOrder>,
    /// CSV, xlsx: amounts are written like 1,200.50
    #[arg(long, conflicts_with = "decimal_comma")]
    decimal_point: bool,
    /// CSV, xlsx: amounts are written like 1.200,50
    #[arg(long)]
    decimal_comma: bool,
    /// xlsx: the sheet to read, if several hold payments or it is hidden
    #[arg(long, value_name = "NAME")]
    sheet: Option<String>,
}

impl TableArgs {
    /// The flags as the reader takes them.
    pub(crate) fn options(&self) -> Options {
        let point = self.decimal_point.then_some(DecimalMark::Point);
        Options {
            columns: self.columns.clone(),
            values: self.values.clone(),
            encoding: self.encoding,
            zone: self.time_zone.clone(),
            date_order: self.date_format,
            decimal_mark: point.or(self.decimal_comma.then_some(DecimalMark::Comma)),
            sheet: self.sheet.clone(),
        }
    }
}

fn assignment(text: &str) -> Result<(String, String), &'static str> {
    let sides = text.split_once('=').map(|(name, value)| (name.trim(), value.trim()));
    match sides {
        Some((name, value)) if !name.is_empty() && !value.is_empty() => Ok((name.into(), value.into())),
        _ => Err("a column's name, `=` and a text are needed"),
    }
}
