//! Reads the table of `--share`, by which survivors split a loss.
//!
//! Invariants: only the ratios of the shares count; a name that is not understood refuses the table, and never just leaves somebody out.

use std::collections::BTreeSet;
use std::path::Path;

use tercet_base::input;
use tercet_iso20022::table::{
    self, Cause, Column, DecimalMark, Fault, Kind, Options, Table, TableError, Warning,
};
use tercet_proto::text::quote;
use tercet_settlement::planning::books::{Books, participant_of};
use tercet_settlement::planning::waterfall::Weights;

use crate::failure::Failure;

const COLUMNS: [Column; 2] = [
    Column::required("participant", Kind::Name).or(&["bank"]),
    Column::required("share", Kind::Amount).or(&["weight"]),
];
const PARTICIPANT: usize = 0;
const SHARE: usize = 1;
/// The decimals with which shares are read. More are taken only if a share has them, as a spreadsheet's thirds do.
const DIGITS: [u8; 3] = [4, 8, 17];

/// A row: its line, its name, its weight, and whether that is a percentage.
type Share = (u32, String, Option<(i128, bool)>);

/// The rows, and the decimals of their weights.
fn rows_of(table: &Table) -> Result<(Vec<Share>, u8), Fault> {
    let with = |digits| {
        let rows = table
            .rows()
            .map(|row| Ok((row.line(), row.text(PARTICIPANT).to_owned(), row.weight(SHARE, digits)?)));
        rows.collect::<Result<Vec<_>, Fault>>().map(|rows| (rows, digits))
    };
    let is_enough = |read: &Result<_, Fault>| !matches!(read, Err(Fault { cause: Cause::TooPrecise(_), .. }));
    DIGITS.into_iter().map(with).find(is_enough).unwrap_or_else(|| with(DIGITS[DIGITS.len() - 1]))
}

/// `33.333` may be a thousand times more. That does not matter if it is so for every share.
fn in_either_notation(bytes: &[u8], options: &Options) -> Option<(Vec<Share>, u8)> {
    let read = |mark| {
        rows_of(&table::read(bytes, &COLUMNS, &Options { decimal_mark: Some(mark), ..options.clone() }).ok()?)
            .ok()
    };
    let weights = |read: &(Vec<Share>, u8)| {
        Vec::from_iter(read.0.iter().map(|(.., weight)| weight.map_or(0, |it| it.0)))
    };
    let mut readings = [read(DecimalMark::Point)?, read(DecimalMark::Comma)?];
    readings.sort_by_key(weights);
    let [small, large] = readings;
    let is_alike = weights(&small)
        .into_iter()
        .zip(weights(&large))
        .all(|(small, large)| small.checked_mul(1_000) == Some(large));
    is_alike.then_some(small)
}

/// The rows of a file, and why they may be wrong.
fn read(bytes: &[u8], options: &Options) -> Result<(Vec<Share>, Vec<String>), String> {
    let table = table::read(bytes, &COLUMNS, options).map_err(|error: TableError| error.to_string())?;
    let (rows, digits) = match rows_of(&table) {
        Err(fault) if fault.cause == Cause::AmbiguousAmount => {
            in_either_notation(bytes, options).ok_or(fault)
        }
        read => read,
    }
    .map_err(|fault| fault.to_string())?;
    let mut warnings: Vec<String> = table
        .warnings()
        .iter()
        .filter(|it| !matches!(it, Warning::OtherSheets(_)))
        .map(ToString::to_string)
        .collect();
    let shares = || rows.iter().filter_map(|(line, _, weight)| Some((*line, weight.filter(|it| it.0 != 0)?)));
    if shares().any(|(_, (_, is_percentage))| is_percentage) {
        if let Some((line, _)) = shares().find(|(_, (_, is_percentage))| !is_percentage) {
            return Err(format!(
                "line {line}: other shares have a percent sign, and this one has none: write them all alike"
            ));
        }
        let (sum, one) = (
            shares().fold(0, |sum: i128, (_, (weight, _))| sum.saturating_add(weight)),
            10_i128.pow(digits.into()),
        );
        if sum.abs_diff(100 * one) > one.unsigned_abs() {
            warnings
                .push("the shares do not add up to 100%; the whole rest is split in their ratios".to_owned());
        }
    }
    Ok((rows, warnings))
}

/// Reads a table with the columns `participant` and `share`. Also returns why the shares may be wrong.
pub(super) fn shares(
    books: &Books<'_>,
    path: &Path,
    options: &Options,
) -> Result<(Weights, Vec<String>), Failure> {
    let in_file = |why: &dyn std::fmt::Display| format!("{}: {why}", path.display());
    let bytes = input::read(path, input::MEDIUM).map_err(|error| {
        if input::is_too_large(&error) {
            Failure::input(in_file(&error))
        } else {
            Failure::failed(in_file(&error))
        }
    })?;
    let (rows, warnings) = read(&bytes, options).map_err(|why| Failure::input(in_file(&why)))?;
    let (banks, mut shares) =
        (books.banks.values().map(participant_of).collect::<BTreeSet<_>>(), Weights::new());
    for (line, name, weight) in rows {
        let bank = &*books.participant_named(&name);
        let why = match weight.filter(|(weight, _)| *weight >= 0).map(|(weight, _)| i64::try_from(weight)) {
            _ if !banks.contains(bank) => "is no participant with a POSITION account",
            None => "needs a share of 0 or more",
            Some(Err(_)) => "has a share with too many digits: round the shares to 8 decimals",
            Some(Ok(weight)) if shares.insert(bank.to_owned(), weight).is_some() => "is there twice",
            Some(Ok(_)) => continue,
        };
        return Err(Failure::input(in_file(&format!("line {line}: {} {why}", quote(bank)))));
    }
    Ok((shares, warnings.iter().map(|warning| in_file(warning)).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_are_read_as_people_write_them_or_the_ambiguity_is_named() {
        for ([first, second], expected) in [
            (["3", "2"], Ok([30_000, 20_000])),
            (["60%", "40 %"], Ok([600_000, 400_000])),
            (["100％", "0"], Ok([1_000_000, 0])),
            (["33.333", "66.667"], Ok([333_330, 666_670])),
            (["33,333%", "66,667%"], Ok([333_330, 666_670])),
            (["0.33333", "0.66667"], Ok([33_333_000, 66_667_000])),
            (["1.500", "2"], Err("--decimal-point")),
            (["60%", "0.4"], Err("line 3: other shares have a percent sign")),
        ] {
            let file = format!("participant;share\r\nB;{first}\r\nC;{second}");
            match (read(file.as_bytes(), &Options::default()), expected) {
                (Ok((rows, warnings)), Ok(weights)) => {
                    assert!(
                        rows.iter().map(|row| row.2.unwrap().0).eq(weights) && warnings.is_empty(),
                        "{file}: {rows:?} {warnings:?}"
                    );
                }
                (Err(why), Err(part)) => assert!(why.contains(part), "{why}"),
                (read, _) => panic!("{file}: {read:?}"),
            }
        }
        assert_eq!(read(b"bank,share\nB,60%\nC,30%\n", &Options::default()).unwrap().1.len(), 1);
    }
}
