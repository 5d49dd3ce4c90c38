//! Files that are changed at random, from fixed seeds: nothing panics, and what is read is well-formed.

#[path = "../../../../../storage/fuzz/corpus.rs"]
mod corpus;

use proptest::prelude::Rng;
use proptest::test_runner::{RngAlgorithm, TestRng};

use super::workbooks::{parts, sheet, zipped};
use super::*;

const PIECES: [&str; 24] = [
    "\"",
    ",",
    ";",
    "\r",
    "\n",
    "\0",
    "'",
    "=\"",
    "-",
    ".",
    ":",
    "e9",
    "E+99",
    "年",
    "é",
    "１",
    "€",
    "\u{feff}",
    ",-",
    "Total",
    "99999999999",
    "<",
    "/>",
    " ",
];

fn mutate(bytes: &mut Vec<u8>, rng: &mut TestRng) {
    let mut below = |end: usize| rng.next_u32() as usize % end;
    for _ in 0..=below(3) {
        let at = below(bytes.len() + 1);
        let end = (at + below(4)).min(bytes.len());
        let piece = match below(4) {
            0 => vec![u8::try_from(below(256)).unwrap()],
            1 => bytes[below(at + 1)..at].to_vec(),
            _ => PIECES[below(PIECES.len())].into(),
        };
        bytes.splice(at..end, piece);
    }
}

/// Whether the file is read.
fn check(file: &[u8]) -> bool {
    let payments = match read_payments(file, &Options::default(), &[]) {
        Ok(payments) => payments,
        Err(error) => {
            assert!(!error.to_string().contains(char::is_control), "{error}");
            return false;
        }
    };
    assert_eq!(payments.iter().count(), payments.len());
    for payment in payments.iter() {
        assert!(payment.amount > 0 && (1..=35).contains(&payment.id.chars().count()), "{payment:?}");
        assert!(
            [payment.id, payment.from, payment.to]
                .iter()
                .all(|text| tercet_proto::text::spelling::is_plain(text))
        );
    }
    true
}

#[test]
fn no_changed_csv_file_panics() {
    let mut rng = TestRng::from_seed(RngAlgorithm::ChaCha, &[1; 32]);
    let chinese = format!(
        "清单\n{HEADER},note\n=\"07\",2026年1月5日 9:30,工商银行,B,\"¥1,200.50\",CNY,\"a\nb\"\n合计,,,,1200.5,,\n"
    );
    let german = "id;date;from;to;amount;currency\r\n1;5. Jan 2026;A;B;1.200,- €;EUR\r\n2;1/13/26;A;B;1,2345e2;EUR\r\n";
    let seeds = [
        CLEAN.into(),
        utf16(&format!("\u{feff}{chinese}"), u16::to_be_bytes),
        chinese.into(),
        german.into(),
        utf16(&format!("\u{feff}{german}"), u16::to_le_bytes),
    ];
    assert!(seeds.iter().all(|seed| check(seed)));
    corpus::seed("table", &seeds);
    let read = seeds.iter().cycle().take(5_000).filter(|seed| {
        let mut file = (*seed).clone();
        mutate(&mut file, &mut rng);
        check(&file)
    });
    assert!(read.count() > 100, "the changes reach the rows");
}

#[test]
fn no_changed_workbook_panics() {
    let mut rng = TestRng::from_seed(RngAlgorithm::ChaCha, &[2; 32]);
    let rows = sheet(&format!(
        r#"{HEADER}
<c r="A2" s="2"><v>7</v></c>,<c s="1"><v>46027</v></c>,<c t="s"><v>0</v></c>,B,<c><f>1</f><v>1.5</v></c>,CNY"#
    ));
    let seed = parts("", &[(r#"name="A""#, &rows)]);
    assert!(check(&zipped(&seed)));
    let unzipped: Vec<&[u8]> = seed.iter().flat_map(|(name, bytes)| [name.as_bytes(), bytes]).collect();
    corpus::seed("table", &[zipped(&seed), unzipped.join(&0)]);
    let read = (0..1_000).filter(|round| {
        let (mut parts, at) = (seed.clone(), round % (seed.len() + 1));
        if let Some((_, bytes)) = parts.get_mut(at) {
            mutate(bytes, &mut rng);
        }
        let mut file = zipped(&parts);
        if at == seed.len() {
            mutate(&mut file, &mut rng);
        }
        check(&file)
    });
    assert!(read.count() > 20, "the changes reach the rows");
}
