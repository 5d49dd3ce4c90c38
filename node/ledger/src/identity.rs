//! What repeats a payment. The ledger alone decides that, for every channel. Pure.
//!
//! A booked entry leaves its [`Facts`] under one name for each [`Rule`] that concerns it. A new entry is compared with those under its own
//! names.
//!
//! Invariants: what an entry is, its key says, and nothing is inferred from accounts or postings; what may be a true payment is a doubt,
//! never a duplicate; the forms of keys and the bytes of facts never change.

use std::fmt;

use tercet_proto::canonical::BusinessDate;

use crate::records::IMPORTED;

/// What a program says of an entry by the beginning of its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Label {
    /// It is the fee for the payment whose references it has.
    Fee,
    /// It is the cover of the payment whose UETR it has.
    Cover,
    /// It shares its references with the other parts in its request.
    Part,
}

impl Label {
    /// How its keys begin.
    #[must_use]
    pub const fn prefix(self) -> &'static str {
        match self {
            Self::Fee => "tercet-fee:",
            Self::Cover => "tercet-cover:",
            Self::Part => "tercet-part:",
        }
    }

    /// The label of the entry with this key.
    #[must_use]
    pub fn of(key: &str) -> Option<Self> {
        [Self::Fee, Self::Cover, Self::Part].into_iter().find(|label| key.starts_with(label.prefix()))
    }
}

/// How an entry has come. The numbers are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Form {
    /// From a program, which does not say of what type it is.
    #[default]
    Program = 0,
    /// A program's POST.
    Post = 1,
    /// A program's entry with [`Label::Cover`].
    ProgramCover = 2,
    /// From the import of a release up to 0.5.0, whose keys say no more.
    OldImport = 3,
    /// A row of a spreadsheet.
    Row = 4,
    /// A pacs.008.
    Customer = 5,
    /// A pacs.009 without an underlying transfer.
    Transfer = 6,
    /// A pacs.009 COV.
    Cover = 7,
    /// A pacs.004.
    Return = 8,
}

impl Form {
    const ALL: [Self; 9] = [
        Self::Program,
        Self::Post,
        Self::ProgramCover,
        Self::OldImport,
        Self::Row,
        Self::Customer,
        Self::Transfer,
        Self::Cover,
        Self::Return,
    ];
    /// How the keys of imported entries write them.
    const LETTERS: [(Self, &str); 5] = [
        (Self::Row, "r"),
        (Self::Customer, "8"),
        (Self::Transfer, "9"),
        (Self::Cover, "c"),
        (Self::Return, "4"),
    ];

    /// Whether a file has brought the entry.
    #[must_use]
    pub const fn is_imported(self) -> bool {
        !matches!(self, Self::Program | Self::Post | Self::ProgramCover)
    }

    /// The number of its pacs message. A row counts as a pacs.008. None: the entry does not tell.
    #[must_use]
    pub const fn message(self) -> Option<u8> {
        match self {
            Self::Program | Self::Post | Self::OldImport => None,
            Self::Row | Self::Customer => Some(8),
            Self::Transfer | Self::Cover | Self::ProgramCover => Some(9),
            Self::Return => Some(4),
        }
    }
}

/// A short hash that is never 0, which stands for an absent text.
#[must_use]
pub fn digest(text: &str) -> u32 {
    crc32fast::hash(text.as_bytes()).max(1)
}

/// What the key of an imported entry says of its file: `iso:FORM.DATE.SENDER.`, and then a hash of the transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Origin {
    /// One that has a letter.
    pub form: Form,
    /// The date that the transaction has asked for. None: the file has none, so that of the entry counts.
    pub date: Option<BusinessDate>,
    /// The [`digest`] of the name by which the file calls the paying bank, which tells two branches apart.
    pub sender: u32,
}

impl Origin {
    /// None: no import of this release has made the key.
    #[must_use]
    pub fn of(key: &str) -> Option<Self> {
        let mut fields = key.strip_prefix(IMPORTED)?.split('.');
        let (letter, date, sender) = (fields.next()?, fields.next()?, fields.next()?);
        Some(Self {
            form: Form::LETTERS.into_iter().find(|(_, known)| *known == letter)?.0,
            date: BusinessDate::from_number(date.parse().ok()?).ok(),
            sender: u32::from_str_radix(sender, 16).ok()?,
        })
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let letter = Form::LETTERS.into_iter().find(|(form, _)| *form == self.form).map_or("", |it| it.1);
        write!(out, "{IMPORTED}{letter}.{}.{:08x}.", self.date.map_or(0, BusinessDate::number), self.sender)
    }
}

/// What two entries have in common.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// The payer and the UETR.
    UetrPaid,
    /// The payee and the UETR.
    UetrReceived,
    /// The payer, the TxId, the payee and the amount.
    Transaction,
    /// Both are imported, with one sender, type of message, date and TxId.
    IdInFile,
    /// The payer, the EndToEndId, the payee and the amount. One of the two is imported, and has no other reference.
    EndToEnd,
    /// The returning bank, the payment, and the return's own id.
    ReturnId,
    /// The returning bank, the returned entry, and the amount.
    ReturnAmount,
}

impl Rule {
    /// The field of `References` that it is about.
    #[must_use]
    pub const fn field(self) -> &'static str {
        match self {
            Self::UetrPaid | Self::UetrReceived => "uetr",
            Self::Transaction | Self::IdInFile => "transaction_id",
            Self::EndToEnd => "end_to_end_id",
            Self::ReturnId | Self::ReturnAmount => "instruction_id",
        }
    }

    /// What an earlier entry has, in words.
    #[must_use]
    pub const fn words(self) -> &'static str {
        match self {
            Self::UetrPaid => "this uetr",
            Self::UetrReceived => "this uetr and payee",
            Self::Transaction => "this payer, transaction_id, payee and amount",
            Self::IdInFile => "this sender, date and transaction_id",
            Self::EndToEnd => "this payer, end_to_end_id, payee and amount",
            Self::ReturnId => "this instruction_id",
            Self::ReturnAmount => "this link, payer and amount",
        }
    }
}

/// What the rules ask of an entry beside its names. The default is all that is known of a claim from before level 6.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Facts {
    /// How it has come.
    pub form: Form,
    /// Whether it has a UETR.
    pub has_uetr: bool,
    /// Whether a recovery has [left it out](crate::left_out), so that it is not booked.
    pub is_left_out: bool,
    /// Its date, by [`Facts::day_of`].
    pub day: u16,
    /// The [`digest`] of its EndToEndId, or of a return's own id.
    pub id: u32,
    /// Three bytes of the [`digest`] of its first payee.
    pub payee: [u8; 3],
    /// That of [`Origin::sender`], or of the key of a POST's hold.
    pub sender: u32,
}

impl Facts {
    /// The size of stored facts.
    pub const BYTES: usize = 14;

    /// A number that no other date within 170 years has.
    #[must_use]
    pub fn day_of(date: BusinessDate) -> u16 {
        let number = date.number();
        u16::try_from(number / 10_000 % 170 * 372 + number / 100 % 100 * 31 + number % 100).unwrap_or(0)
    }

    /// The first byte has the form, 16 for a UETR, and 32 if it is left out. Its upper two bits are 0.
    #[must_use]
    pub fn to_bytes(self) -> [u8; Self::BYTES] {
        let ([d0, d1], [i0, i1, i2, i3]) = (self.day.to_le_bytes(), self.id.to_le_bytes());
        let ([p0, p1, p2], [s0, s1, s2, s3]) = (self.payee, self.sender.to_le_bytes());
        let first = self.form as u8 | u8::from(self.has_uetr) << 4 | u8::from(self.is_left_out) << 5;
        [first, d0, d1, i0, i1, i2, i3, p0, p1, p2, s0, s1, s2, s3]
    }

    /// Reverses [`Facts::to_bytes`], whatever the upper two bits are.
    #[must_use]
    pub fn from_bytes(bytes: [u8; Self::BYTES]) -> Self {
        let [first, d0, d1, i0, i1, i2, i3, p0, p1, p2, s0, s1, s2, s3] = bytes;
        Self {
            form: Form::ALL.get(usize::from(first & 15)).copied().unwrap_or_default(),
            has_uetr: first & 16 != 0,
            is_left_out: first & 32 != 0,
            day: u16::from_le_bytes([d0, d1]),
            id: u32::from_le_bytes([i0, i1, i2, i3]),
            payee: [p0, p1, p2],
            sender: u32::from_le_bytes([s0, s1, s2, s3]),
        }
    }
}

/// How a new entry repeats an earlier one. If it repeats several, the last of these counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Repetition {
    /// Only its sender can tell whether it is the same payment.
    Doubt,
    /// It is the same payment.
    Duplicate,
    /// A doubt between two rows with one id and date. It may be the booked row after an edit, whose bank must not be told "rejected".
    ChangedRow,
}

/// The most that two entries can be to each other if one of them is a cover. Neither is one: a duplicate.
fn beside_cover(one: Form, other: Form) -> Option<Repetition> {
    let is_cover = |form| matches!(form, Form::Cover | Form::ProgramCover);
    let (cover, other) = if is_cover(one) { (one, other) } else { (other, one) };
    match other.message() {
        _ if !is_cover(cover) => Some(Repetition::Duplicate),
        Some(8) => None,
        Some(_) => Some(Repetition::Duplicate),
        // A program that labels its covers does not leave one unlabelled.
        None if cover == Form::ProgramCover && !other.is_imported() => None,
        None => Some(Repetition::Doubt),
    }
}

/// What a new entry is to an earlier one that has its name under a rule. None: another payment.
#[must_use]
pub fn judge(rule: Rule, new: &Facts, old: &Facts) -> Option<Repetition> {
    use Repetition::{ChangedRow, Doubt, Duplicate};
    let differ = |one: u32, other: u32| one != 0 && other != 0 && one != other;
    let both = |form| new.form == form && old.form == form;
    let types = new.form.message().zip(old.form.message());
    let is_other_type = types.is_some_and(|(one, other)| one != other);
    let (have_uetrs, is_same_day) = (new.has_uetr && old.has_uetr, new.day == old.day);
    let found = match rule {
        // A pacs.009 to another bank may cover a payment without saying so.
        Rule::UetrPaid
            if new.payee != old.payee && (new.form == Form::Transfer || old.form == Form::Transfer) =>
        {
            match types {
                Some(_) if is_other_type => None,
                Some(_) => Some(Duplicate),
                None => Some(Doubt),
            }
        }
        Rule::UetrPaid | Rule::ReturnId => Some(Duplicate),
        Rule::UetrReceived | Rule::EndToEnd => Some(Doubt),
        Rule::Transaction if differ(new.id, old.id) => None,
        Rule::Transaction if both(Form::Post) && new.sender == old.sender => None,
        // A bank may give a file new UETRs when it makes that again.
        Rule::Transaction if have_uetrs => {
            (is_same_day && !is_other_type && new.form.is_imported() && old.form.is_imported())
                .then_some(Doubt)
        }
        Rule::Transaction if !is_same_day => Some(Doubt),
        Rule::Transaction if both(Form::Row) || is_other_type => Some(Doubt),
        Rule::Transaction if types.is_some() && differ(new.sender, old.sender) => Some(Doubt),
        Rule::Transaction => Some(Duplicate),
        Rule::IdInFile if both(Form::Row) => Some(ChangedRow),
        Rule::IdInFile => (!have_uetrs).then_some(Duplicate),
        Rule::ReturnAmount => (new.form.is_imported() && !differ(new.id, old.id)).then_some(Doubt),
    };
    let found = if found == Some(ChangedRow) { found } else { found.min(beside_cover(new.form, old.form)) };
    // What is left out may have been wrong, paid in another way, or only put off.
    if old.is_left_out { found.min(Some(Doubt)) } else { found }
}

#[cfg(test)]
mod tests {
    use super::Form::{Cover, Customer, OldImport, Post, Program, ProgramCover, Return, Row, Transfer};
    use super::Repetition::{ChangedRow, Doubt, Duplicate};
    use super::*;

    /// The letters say how it differs: `u` has a UETR, `d` the date, `1` and `2` the id, `p` the payee, `s` the sender.
    fn facts(form: Form, letters: &str) -> Facts {
        let has = |letter| letters.contains(letter);
        let (id, sender) = (u32::from(has('1')) + 2 * u32::from(has('2')), 1 + u32::from(has('s')));
        let sender = if form == Post || form.is_imported() && form != OldImport { sender } else { 0 };
        let (day, payee) = (has('d').into(), [has('p').into(); 3]);
        Facts { form, has_uetr: has('u'), is_left_out: false, day, id, payee, sender }
    }

    #[test]
    fn what_may_be_a_true_payment_is_never_a_duplicate() {
        for (rule, one, other, expected) in [
            (Rule::UetrPaid, (Program, "u"), (Customer, "udp"), Some(Duplicate)),
            (Rule::UetrPaid, (Row, "u"), (Row, "u"), Some(Duplicate)),
            (Rule::UetrPaid, (Cover, "u"), (Customer, "u"), None),
            (Rule::UetrPaid, (Cover, "u"), (Cover, "up"), Some(Duplicate)),
            (Rule::UetrPaid, (Cover, "u"), (ProgramCover, "u"), Some(Duplicate)),
            (Rule::UetrPaid, (Cover, "u"), (Program, "u"), Some(Doubt)),
            (Rule::UetrPaid, (ProgramCover, "u"), (Program, "u"), None),
            (Rule::UetrPaid, (ProgramCover, "u"), (Row, "u"), None),
            (Rule::UetrPaid, (ProgramCover, "u"), (OldImport, "u"), Some(Doubt)),
            (Rule::UetrPaid, (Transfer, "u"), (Customer, "u"), Some(Duplicate)),
            (Rule::UetrPaid, (Transfer, "u"), (Customer, "up"), None),
            (Rule::UetrPaid, (Transfer, "u"), (Transfer, "up"), Some(Duplicate)),
            (Rule::UetrPaid, (Transfer, "u"), (Program, "up"), Some(Doubt)),
            (Rule::UetrReceived, (Program, "u"), (Customer, "u"), Some(Doubt)),
            (Rule::UetrReceived, (Cover, "u"), (Customer, "u"), None),
            (Rule::Transaction, (Program, ""), (Program, ""), Some(Duplicate)),
            (Rule::Transaction, (Program, "u"), (Customer, "1s"), Some(Duplicate)),
            (Rule::Transaction, (Row, "1"), (Customer, "u1"), Some(Duplicate)),
            (Rule::Transaction, (Program, ""), (Customer, "d"), Some(Doubt)),
            (Rule::Transaction, (Program, "1"), (Customer, "2"), None),
            (Rule::Transaction, (Program, "u"), (Customer, "u"), None),
            (Rule::Transaction, (Customer, "u"), (Customer, "u"), Some(Doubt)),
            (Rule::Transaction, (Customer, "u"), (Customer, "ud"), None),
            (Rule::Transaction, (Customer, "u"), (Transfer, "u"), None),
            (Rule::Transaction, (Customer, ""), (Customer, "s"), Some(Doubt)),
            (Rule::Transaction, (Customer, ""), (Transfer, ""), Some(Doubt)),
            (Rule::Transaction, (Row, ""), (Row, ""), Some(Doubt)),
            (Rule::Transaction, (Post, ""), (Post, ""), None),
            (Rule::Transaction, (Post, ""), (Post, "s"), Some(Duplicate)),
            (Rule::IdInFile, (Row, "u"), (Row, "u"), Some(ChangedRow)),
            (Rule::IdInFile, (Row, "u"), (Customer, "p"), Some(Duplicate)),
            (Rule::IdInFile, (Customer, "u"), (Customer, "u"), None),
            (Rule::EndToEnd, (Customer, ""), (Program, "d"), Some(Doubt)),
            (Rule::ReturnId, (Return, "1"), (Program, "1d"), Some(Duplicate)),
            (Rule::ReturnAmount, (Return, "1"), (Return, ""), Some(Doubt)),
            (Rule::ReturnAmount, (Return, "1"), (Return, "2"), None),
            (Rule::ReturnAmount, (Program, ""), (Program, ""), None),
        ] {
            let [one, other] = [one, other].map(|(form, letters)| facts(form, letters));
            assert_eq!(
                [judge(rule, &one, &other), judge(rule, &other, &one)],
                [expected; 2],
                "{rule:?} {one:?} {other:?}"
            );
            let left_out = Facts { is_left_out: true, ..other };
            assert_eq!(
                judge(rule, &one, &left_out),
                expected.and(Some(Doubt)),
                "{rule:?} {one:?} {left_out:?}"
            );
            assert_eq!([other, left_out].map(|it| Facts::from_bytes(it.to_bytes())), [other, left_out]);
        }
    }

    #[test]
    fn keys_and_facts_never_change() {
        let date = BusinessDate::parse("2026-01-05");
        for (origin, text) in [
            (Origin { form: Cover, date, sender: digest("123456789") }, "iso:c.20260105.cbf43926."),
            (Origin { form: Row, date: None, sender: 1 }, "iso:r.0.00000001."),
        ] {
            assert_eq!(
                (origin.to_string(), Origin::of(&format!("{text}ab:2"))),
                (text.to_owned(), Some(origin))
            );
        }
        assert_eq!(Origin::of("iso:330a7fc5fd11aa7847ec241f36b19bf7"), None);
        let day = Facts::day_of(date.unwrap());
        let facts = Facts {
            form: Customer,
            has_uetr: true,
            is_left_out: false,
            day,
            id: 1,
            payee: [2, 3, 4],
            sender: 5,
        };
        assert_eq!(facts.to_bytes(), [21, 212, 226, 1, 0, 0, 0, 2, 3, 4, 5, 0, 0, 0]);
        assert_eq!(Facts { is_left_out: true, ..facts }.to_bytes()[0], 53);
    }
}
