//! The clauses of an append: its conditions, the entries whose references it may repeat, and what the leader adds for unique references.
//! `proto/WIRE.md` has their bytes.
//!
//! Invariant: reading never panics, whatever the bytes.

use tercet_proto::canonical::{CanonicalError, Reader};
use tercet_proto::limits::{MAX_ACCOUNT_BYTES, MAX_CONDITIONS, MAX_KEY_BYTES};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::submission::Submission;
use tercet_proto::v1::append_request::OnRefusal;
use tercet_proto::v1::condition::Kind;
use tercet_proto::v1::entry::Kind as EntryKind;
use tercet_proto::v1::link::Relation;
use tercet_proto::v1::settlement::Stage;
use tercet_proto::v1::{AppendRequest, Condition, Entry};

use crate::ledger::storage::key_record::CONTENT_BYTES;
use crate::ledger::storage::store::put_short;

use crate::payment::{self, Name};

type Currency = [u8; 3];

/// The number of `instruction_id` in `tercet.v1.References`.
const INSTRUCTION_ID_TAG: u8 = 2;

/// What the leader has read in the log about a return of a POST. Applying sees the POST, but neither its hold nor the hold's other POSTs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HeldReturn {
    /// The number of the return in its request.
    pub entry: u32,
    /// None: its id does not count.
    pub name: Option<Name>,
    /// The seq of a return that has used its id for another POST of the payment, before the journal had the payment rules.
    pub earlier_seq: Option<u64>,
}

impl HeldReturn {
    /// The returns of a request that may have an id of their own: each with its number, that id, and the key in its link.
    pub fn candidates(request: &Submission) -> impl Iterator<Item = (u32, &str, &str)> {
        let entries = request.has(EntryKind::Reversal).then(|| request.entries()).into_iter().flatten();
        (0..).zip(entries).filter_map(|(number, entry)| {
            let link = entry.extras().link.filter(|link| link.relation == Relation::Returns)?;
            let id = entry.references().find(|reference| reference.tag == INSTRUCTION_ID_TAG)?.text;
            payment::is_given(id).then_some((number, id, link.key))
        })
    }

    /// For the return with this number and `instruction_id`, which links to `post`.
    #[must_use]
    pub fn new(entry: u32, instruction_id: &str, mut post: Entry, hold: &Entry) -> Self {
        payment::inherit(&mut post, hold);
        let name = payment::return_name(instruction_id, &hold.key, &post.references.unwrap_or_default());
        Self { entry, name: Some(name), earlier_seq: None }
    }

    /// The same in a journal that lacks a rule, where an id that is copied from the payment does not count.
    #[must_use]
    pub fn unless_copied(entry: u32, instruction_id: &str, post: Entry, hold: &Entry) -> Self {
        let is_copied =
            [hold, &post].iter().flat_map(|it| &it.references).any(|it| it.instruction_id == instruction_id);
        let own = Self::new(entry, instruction_id, post, hold);
        Self { name: own.name.filter(|_| !is_copied), ..own }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Clause<'a> {
    KeyUnused(&'a str),
    Unchanged {
        account: &'a str,
        currency: Currency,
        debits: u128,
        credits: u128,
    },
    AtLeast {
        account: &'a str,
        currency: Currency,
        amount: i64,
    },
    AtStage {
        session: u32,
        currency: Currency,
        stage: Stage,
    },
    /// The entry with this key has this seq, and a content hash that begins so.
    Kept {
        key: &'a str,
        seq: u64,
        content: [u8; CONTENT_BYTES],
    },
    /// The leader adds it to every cover.
    NotFinal {
        session: u32,
        currency: Currency,
    },
    /// The seq of an entry whose references may be used again.
    Repeats(u64),
    /// From level 5 on, the leader adds it to every amendment for unique references. The entry itself stays one that 0.4.0 can verify.
    PaymentRules,
    HeldReturn(HeldReturn),
    /// The same proposal has created the journal. The amendment of a new production journal has it, and so never changes another one.
    JustCreated,
    /// The author is no clearing operator. The leader adds it to a request with ACCOUNT entries.
    ByWriter,
    /// The sender knows that no entry repeats one that it only resembles.
    NotRepeated,
}

impl<'a> Clause<'a> {
    pub(super) const fn is_condition(self) -> bool {
        !matches!(
            self,
            Self::Repeats(_)
                | Self::PaymentRules
                | Self::HeldReturn(_)
                | Self::JustCreated
                | Self::ByWriter
                | Self::NotRepeated
        )
    }
    pub(crate) fn of(condition: &'a Condition) -> Result<Self, &'static str> {
        let name = |text: &'a str, most: usize| {
            Some(text)
                .filter(|text| (1..=most).contains(&text.len()))
                .ok_or("a key or an account has 1 to 64 bytes")
        };
        let code = |text: &str| {
            let code = Currency::try_from(text.as_bytes())
                .ok()
                .filter(|code| code.iter().all(u8::is_ascii_uppercase));
            code.ok_or("a currency has three capital letters")
        };
        let sum = |text: &str| {
            if text.is_empty() { Ok(0) } else { text.parse().or(Err("a sum is a whole number of 0 or more")) }
        };
        Ok(match condition.kind.as_ref().ok_or("it has no kind that this version knows")? {
            Kind::KeyUnused(key) => Self::KeyUnused(name(key, MAX_KEY_BYTES)?),
            Kind::AccountUnchanged(it) => Self::Unchanged {
                account: name(&it.account, MAX_ACCOUNT_BYTES)?,
                currency: code(&it.currency)?,
                debits: sum(&it.debits)?,
                credits: sum(&it.credits)?,
            },
            Kind::BalanceAtLeast(it) => Self::AtLeast {
                account: name(&it.account, MAX_ACCOUNT_BYTES)?,
                currency: code(&it.currency)?,
                amount: it.amount,
            },
            Kind::EntryKept(it) => Self::Kept {
                key: name(&it.key, MAX_KEY_BYTES)?,
                seq: it.seq,
                content: *it
                    .content_hash
                    .first_chunk()
                    .filter(|_| it.content_hash.len() == 32)
                    .ok_or("a content hash has 32 bytes")?,
            },
            Kind::SettlementAt(it) => {
                let stage = Stage::try_from(it.stage).ok().filter(|stage| !stage.is_correction());
                let stage = stage.ok_or("the stage is PREPARED, FINAL or unspecified")?;
                let session =
                    Some(it.session).filter(|session| *session > 0).ok_or("sessions are numbered from 1")?;
                Self::AtStage { session, currency: code(&it.currency)?, stage }
            }
        })
    }

    pub(super) fn write(self, out: &mut Vec<u8>) {
        let named = |out: &mut Vec<u8>, kind: u8, name: &str| {
            out.push(kind);
            put_short(out, name);
        };
        match self {
            Self::KeyUnused(key) => named(out, 1, key),
            Self::Unchanged { account, currency, debits, credits } => {
                named(out, 2, account);
                out.extend([&currency[..], &debits.to_le_bytes(), &credits.to_le_bytes()].concat());
            }
            Self::AtLeast { account, currency, amount } => {
                named(out, 3, account);
                out.extend([&currency[..], &amount.to_le_bytes()].concat());
            }
            Self::AtStage { session, currency, stage } => {
                out.extend([&[4][..], &session.to_le_bytes(), &currency, &[stage as u8]].concat())
            }
            Self::NotFinal { session, currency } => {
                out.extend([&[5][..], &session.to_le_bytes(), &currency].concat())
            }
            Self::Repeats(seq) => out.extend([&[6][..], &seq.to_le_bytes()].concat()),
            Self::PaymentRules => out.push(8),
            Self::JustCreated => out.push(10),
            Self::ByWriter => out.push(11),
            Self::NotRepeated => out.push(12),
            Self::HeldReturn(HeldReturn { entry, name, earlier_seq }) => {
                let earlier_seq = earlier_seq.unwrap_or(0).to_le_bytes();
                out.extend(
                    [&[9][..], &entry.to_le_bytes(), &name.unwrap_or_default(), &earlier_seq].concat(),
                );
            }
            Self::Kept { key, seq, content } => {
                named(out, 7, key);
                out.extend([&seq.to_le_bytes()[..], &content].concat());
            }
        }
    }

    pub(super) fn read(reader: &mut Reader<'a>) -> Result<Self, CanonicalError> {
        const WHAT: &str = "clause";
        const INVALID: CanonicalError = CanonicalError::Invalid { what: WHAT };
        Ok(match reader.u8(WHAT)? {
            1 => Self::KeyUnused(reader.short_text(WHAT)?),
            2 => Self::Unchanged {
                account: reader.short_text(WHAT)?,
                currency: reader.array(WHAT)?,
                debits: u128::from_le_bytes(reader.array(WHAT)?),
                credits: u128::from_le_bytes(reader.array(WHAT)?),
            },
            3 => Self::AtLeast {
                account: reader.short_text(WHAT)?,
                currency: reader.array(WHAT)?,
                amount: reader.i64(WHAT)?,
            },
            4 => Self::AtStage {
                session: reader.u32(WHAT)?,
                currency: reader.array(WHAT)?,
                stage: Stage::try_from(i32::from(reader.u8(WHAT)?)).or(Err(INVALID))?,
            },
            5 => Self::NotFinal { session: reader.u32(WHAT)?, currency: reader.array(WHAT)? },
            6 => Self::Repeats(reader.u64(WHAT)?),
            7 => Self::Kept {
                key: reader.short_text(WHAT)?,
                seq: reader.u64(WHAT)?,
                content: reader.array(WHAT)?,
            },
            8 => Self::PaymentRules,
            9 => Self::HeldReturn(HeldReturn {
                entry: reader.u32(WHAT)?,
                name: Some(reader.array(WHAT)?).filter(|name| *name != Name::default()),
                earlier_seq: Some(reader.u64(WHAT)?).filter(|seq| *seq > 0),
            }),
            10 => Self::JustCreated,
            11 => Self::ByWriter,
            12 => Self::NotRepeated,
            _ => return Err(INVALID),
        })
    }
}

/// Validates and encodes the clauses of a request. The caller's conditions come first, so they keep their numbers. `covers` are the
/// sessions and currencies that must not be FINAL.
pub(super) fn encode(request: &AppendRequest, covers: &[(u32, &str)]) -> Result<Vec<u8>, Refusal> {
    let AppendRequest { conditions, repeats_references_of: repeats, .. } = request;
    if !conditions.is_empty() && request.on_refusal() != OnRefusal::RefuseAllConditional {
        let why = "a request with conditions needs REFUSE_ALL_CONDITIONAL, which a node that would ignore them refuses";
        return Err(Refusal::new(Reason::RequestMalformed, "on_refusal", why));
    }
    for (field, count) in [("conditions", conditions.len()), ("repeats_references_of", repeats.len())] {
        if count > MAX_CONDITIONS {
            return Err(Refusal::new(
                Reason::RequestTooLarge,
                field,
                format!("{count} are more than {MAX_CONDITIONS}"),
            ));
        }
    }
    let mut out = Vec::new();
    for (at, condition) in conditions.iter().enumerate() {
        let malformed = |why| Refusal::new(Reason::RequestMalformed, format!("conditions[{at}]"), why);
        Clause::of(condition).map_err(malformed)?.write(&mut out);
    }
    for &(session, currency) in covers {
        let currency = Currency::try_from(currency.as_bytes()).unwrap_or_default();
        Clause::NotFinal { session, currency }.write(&mut out);
    }
    repeats.iter().for_each(|seq| Clause::Repeats(*seq).write(&mut out));
    if request.not_repeated {
        Clause::NotRepeated.write(&mut out);
    }
    Ok(out)
}
