//! The keys and account names to which clearing gives a meaning. `node/clearing/FORMAT.md` describes them and their payloads. Pure.
//!
//! They are defined here because the node enforces rules about them for every caller.
//!
//! Invariants: these names never change; only the exact forms and their look-alikes are reserved, so a writer keeps keys such as `settle-4711`.

mod aliases;
mod reserved;

use tercet_base::hex;
use tercet_proto::canonical::sha256;
use tercet_proto::limits::MAX_ACCOUNT_BYTES;
use tercet_proto::text::spelling::plain_form;
use tercet_proto::v1::AccountRule;
use tercet_proto::v1::account_rule::{Role, Status};

pub use self::aliases::{Aliases, canonical_name};
pub(crate) use self::aliases::{BIC_WITH_BRANCH_BYTES, without_branch};
pub use self::reserved::{FeeAccounts, ReservedAccounts};

/// The beginning of an imported entry's key.
pub const IMPORTED: &str = "iso:";
/// The beginning of the key of a NOTE that announces the keys of an import's next request.
pub const IMPORT_CLAIM: &str = "import-claim";
/// The beginning of the key of a NOTE that lists those of the claims so far which may still be open.
pub const IMPORT_SUMMARY: &str = "import-summary";
/// The beginning of the key of a NOTE that has the hash of a message.
pub const IMPORT_MESSAGE: &str = "import-message";
/// The beginning of the key of a NOTE that has the name of a message's definition.
pub const IMPORT_DEFINITION: &str = "import-definition";
/// The beginning of the key of a NOTE that lists rejected transactions.
pub const IMPORT_REJECTED: &str = "import-rejected";
/// The beginning of the key of a session's end that a calendar has asked for.
pub const CALENDAR: &str = "calendar";
/// The `instruction_id` of a DAY_SEAL whose date's pack shows each POST with the references of its hold.
pub const PACK_WITH_HOLDS: &str = "pack-2";
/// The `instruction_id` of a DAY_SEAL whose date's pack also has the seq as each `ClrSysRef`.
pub const PACK_WITH_SEQS: &str = "pack-3";

/// The key of the amendment with which a production journal is created.
pub const PRODUCTION: &str = "tercet-production";
/// The beginning of the key of a NOTE that overrides a doubt.
pub(crate) const WAIVER: &str = "tercet-waiver-";
const HOLD_TIMEOUT: &str = "tercet-timeout-";
const HOLD_SALVAGED: &str = "tercet-salvaged-hold-";
const LEFT_OUT: &str = "tercet-left-out-";
/// The beginning of the key of a NOTE that has the ACCOUNT entries of its request judged as a writer's, whoever sends them.
pub const AS_WRITER: &str = "tercet-as-writer-";

const DELIVERY: &str = "deliver-plan-";
/// The end of the key of the NOTE which says that the files of all plans up to one have reached the banks' folders.
pub const OFFERED: &str = "-offered";

/// The beginning of the account that shows what a defaulter owes.
pub const CLAIM: &str = "claim:";
/// The beginning of the account that shows what a survivor is owed.
pub const SHARE: &str = "share:";
/// The beginning of the account that shows what was taken from a fund or from collateral.
pub const DRAWN: &str = "drawn:";
/// The account that shows what has left all funds and collateral, and is not repaid.
pub const CASH: &str = "cover:cash";
/// The beginning of the account that declares an alias.
pub const ALIAS: &str = "alias:";
const DELEGATE: &str = "delegate:";
/// The beginning of the account that reserves another one for clearing operators.
pub const RESERVED: &str = "reserved:";
/// The beginning of the account which declares, for good, that another one collects fees.
pub const FEES: &str = "tercet-fees:";

/// The key of an entry that belongs to the settlement of a session in a currency.
#[must_use]
pub fn settlement_key(session: u32, currency: &str, end: &str) -> String {
    format!("settle-{session}-{currency}-{end}")
}

/// The beginning of the numbered keys of what an operator has said about a restore that kept the entries through `seq`.
#[must_use]
pub fn restored_prefix(seq: u64) -> String {
    format!("settle-restored-{seq}")
}

/// The beginning of the numbered keys of an operator's decisions about the record at `seq`.
#[must_use]
pub fn decision_prefix(seq: u64) -> String {
    format!("settle-decision-{seq}")
}

/// The key of the NOTE that marks the reference of a repayment as used. `id` is derived from the currency and the reference.
#[must_use]
pub fn late_key(id: &str) -> String {
    format!("settle-late-{id}")
}

/// The key of the entry that ends a session on an operator's command.
#[must_use]
pub fn session_end_key(session: u32) -> String {
    format!("session-{session}-ends")
}

/// The key of the entry that ends a business date.
#[must_use]
pub fn cutoff_key(closing: &str) -> String {
    format!("cutoff-{closing}")
}

/// The key of a delivery's plan. `end` is empty, [`OFFERED`], or `-part-M`.
#[must_use]
pub fn delivery_key(plan: u64, end: &str) -> String {
    format!("{DELIVERY}{plan}{end}")
}

/// Whether a key is that of a delivery's plan itself.
#[must_use]
pub fn is_plan_key(key: &str) -> bool {
    key.strip_prefix(DELIVERY).is_some_and(is_number)
}

/// Whether a key is one of those in which deliverers keep their progress.
#[must_use]
pub fn is_delivery_key(key: &str) -> bool {
    let Some(rest) = key.strip_prefix(DELIVERY) else { return false };
    match rest.split_once("-part-") {
        Some((plan, part)) => is_number(plan) && is_number(part),
        None => is_number(rest.strip_suffix(OFFERED).unwrap_or(rest)),
    }
}

/// The key of the VOID with which the store ends the hold that has this content hash. If the key is taken, the store adds `-2`, `-3`...
#[must_use]
pub fn timeout_key(content_hash: &[u8]) -> String {
    format!("{HOLD_TIMEOUT}{}", hex::encode(content_hash.get(..16).unwrap_or(content_hash)))
}

/// Whether a VOID with this key, whose link has this content hash, is the time-out of its hold.
#[must_use]
pub fn is_timeout(key: &str, content_hash: &[u8]) -> bool {
    is_hold_record(key) && key.starts_with(&timeout_key(content_hash))
}

/// The key of the NOTE which says that the hold with the key `hold` is salvaged, so that its POST may still be among the lost entries.
#[must_use]
pub fn salvaged_hold_key(hold: &str) -> String {
    format!("{HOLD_SALVAGED}{}", hex::encode(&sha256(hold.as_bytes())[..16]))
}

/// Whether a key is a [`salvaged_hold_key`].
#[must_use]
pub fn is_salvaged_hold_key(key: &str) -> bool {
    key.strip_prefix(HOLD_SALVAGED).is_some_and(is_id)
}

/// The key of the [mark](crate::left_out) of the entry with this content hash.
pub(crate) fn left_out_key(content_hash: &[u8; 32]) -> String {
    format!("{LEFT_OUT}{}", hex::encode(&content_hash[..16]))
}

/// Whether a key is that of a [mark](crate::left_out).
#[must_use]
pub fn is_left_out_key(key: &str) -> bool {
    key.strip_prefix(LEFT_OUT).is_some_and(is_id)
}

/// Whether a key is one of those that waivers have.
#[must_use]
pub fn is_waiver_key(key: &str) -> bool {
    key.strip_prefix(WAIVER).is_some_and(is_numbered_id)
}

fn is_hold_record(key: &str) -> bool {
    key.strip_prefix(HOLD_TIMEOUT).is_some_and(is_numbered_id) || is_salvaged_hold_key(key)
}

fn is_numbered_id(text: &str) -> bool {
    let (id, attempt) = text.split_once('-').unwrap_or((text, "1"));
    is_id(id) && is_number(attempt)
}

fn is_id(text: &str) -> bool {
    text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

fn is_currency(text: &str) -> bool {
    text.len() == 3 && text.bytes().all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit())
}

/// Whether only a clearing operator may use a key, or link to the entry that has it.
#[must_use]
pub fn is_reserved_key(key: &str) -> bool {
    let Some(rest) = key.strip_prefix("settle-") else {
        return is_hold_record(key) || is_waiver_key(key) || is_left_out_key(key);
    };
    let numbers = |texts: &[&str]| texts.iter().all(|text| is_number(text));
    match rest.split('-').collect::<Vec<_>>()[..] {
        ["restored" | "decision", seq, number] => numbers(&[seq, number]),
        ["late", id] => is_id(id),
        [session, currency, ref end @ ..] if is_number(session) && is_currency(currency) => match *end {
            ["prepared"] => true,
            ["step" | "final", number] => is_number(number),
            ["step", first, "part" | "account", second] | ["final", "again", first, second] => {
                numbers(&[first, second])
            }
            _ => false,
        },
        _ => false,
    }
}

/// Whether a key is reserved or belongs to delivery, or looks like such a key.
#[must_use]
pub fn resembles_reserved_key(key: &str) -> bool {
    let plain = plain_form(key);
    is_reserved_key(&plain) || is_delivery_key(&plain)
}

/// Whether Tercet's own commands need exactly this key. An older look-alike must not block them.
pub(crate) fn is_own_key(key: &str) -> bool {
    let is_import_note = |prefix: &&str| key.starts_with(prefix);
    is_reserved_key(key)
        || is_delivery_key(key)
        || [IMPORT_CLAIM, IMPORT_SUMMARY, IMPORT_MESSAGE, IMPORT_DEFINITION, IMPORT_REJECTED]
            .iter()
            .any(is_import_note)
}

/// The same for the name of an account.
pub(crate) fn is_own_account(name: &str) -> bool {
    name == CASH
        || [CLAIM, SHARE, DRAWN, ALIAS, DELEGATE, RESERVED, FEES]
            .iter()
            .any(|prefix| name.starts_with(prefix))
}

/// The session and the currency of the key of a step's last entry, which has the step's record.
#[must_use]
pub fn step_subject(key: &str) -> Option<(u32, &str)> {
    match key.strip_prefix("settle-")?.split('-').collect::<Vec<_>>()[..] {
        [session, currency, "step", number] if is_currency(currency) && is_number(number) => {
            Some((session.parse().ok()?, currency))
        }
        _ => None,
    }
}

/// Whether a declared account is one in which covers keep their books.
#[must_use]
pub fn is_cover_account(name: &str, role: Role, participant: &str) -> bool {
    let is_of_participant = |prefix: &&str| name.strip_prefix(*prefix) == Some(participant);
    role == Role::Internal
        && (name == CASH || name.starts_with(DRAWN) || [CLAIM, SHARE].iter().any(is_of_participant))
}

/// Whether an account only declares something or keeps a cover's books, so that nobody pays from it.
#[must_use]
pub fn is_marker(name: &str, role: Role, participant: &str) -> bool {
    let declares = || [ALIAS, DELEGATE, RESERVED, FEES].iter().any(|prefix| name.starts_with(prefix));
    role == Role::Internal && declares() || is_cover_account(name, role, participant)
}

/// The account whose declaration reserves `account` for clearing operators. Closing it ends the reservation.
#[must_use]
pub fn reservation(account: &str) -> String {
    marking(RESERVED, account)
}

/// The account whose declaration says that `account` collects fees.
#[must_use]
pub fn fee_marking(account: &str) -> String {
    marking(FEES, account)
}

fn marking(prefix: &str, account: &str) -> String {
    if prefix.len() + account.len() <= MAX_ACCOUNT_BYTES {
        format!("{prefix}{account}")
    } else {
        format!("{prefix}{}", hex::encode(&sha256(account.as_bytes())[..16]))
    }
}

/// What a name is to a participant. It is declared by a frozen INTERNAL account of the participant, and withdrawn by closing that.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tie {
    /// Another name of it.
    Alias,
    /// A sender that acts for it.
    Delegate,
}

impl Tie {
    /// The account that declares it.
    #[must_use]
    pub fn account(self, name: &str, participant: &str) -> String {
        match self {
            Self::Alias => format!("{ALIAS}{name}"),
            // Both names together may be too long for an account's.
            Self::Delegate => {
                format!("{DELEGATE}{name}:{}", hex::encode(&sha256(participant.as_bytes())[..4]))
            }
        }
    }

    /// What an account declares, and of which name.
    #[must_use]
    pub fn of(rule: &AccountRule) -> Option<(Self, &str)> {
        if rule.role() != Role::Internal || rule.status() == Status::Closed || rule.participant.is_empty() {
            return None;
        }
        let delegate = || Some((Self::Delegate, rule.account.strip_prefix(DELEGATE)?.rsplit_once(':')?.0));
        rule.account.strip_prefix(ALIAS).map(|name| (Self::Alias, name)).or_else(delegate)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_exact_keys_of_settlement_are_reserved() {
        let late = late_key(&"0a".repeat(16));
        let ends = ["prepared", "step-2", "step-2-part-1", "step-12-account-3", "final-1", "final-again-1-2"];
        let reserved = ends.map(|end| settlement_key(1, "CNY", end));
        let others = [
            format!("{}-1", restored_prefix(7)),
            format!("{}-2", decision_prefix(9)),
            late,
            timeout_key(&[7; 32]),
            salvaged_hold_key("h"),
            left_out_key(&[7; 32]),
        ];
        for key in reserved.iter().chain(&others) {
            assert!(is_reserved_key(key), "{key}");
            assert!(!is_reserved_key(&format!("{key}-x")) && !is_reserved_key(&format!("x{key}")), "{key}");
        }
        for key in
            ["settle-4711", "settle-1-CNY", "settle-1-CNY-step-", "settle-a-CNY-step-1", "settle-late-fee"]
        {
            assert!(!is_reserved_key(key), "{key}");
        }
        assert_eq!(step_subject("settle-7-USD-step-2"), Some((7, "USD")));
        assert_eq!(step_subject("settle-7-USD-step-2-part-1"), None);
    }

    #[test]
    fn only_the_exact_keys_of_delivery_are_reserved() {
        for key in ["", OFFERED, "-part-2"].map(|end| delivery_key(7, end)) {
            assert!(is_delivery_key(&key) && !is_delivery_key(&format!("{key}-x")), "{key}");
        }
        assert!(!is_delivery_key("deliver-7") && !is_delivery_key("deliver-plan-"));
    }

    #[test]
    fn an_account_of_a_writer_is_not_taken_for_that_of_a_cover() {
        assert!(is_cover_account("claim:A", Role::Internal, "A"));
        assert!(!is_cover_account("claim:4711", Role::Internal, ""));
        assert!(!is_cover_account("share:A", Role::Position, "A"));
        assert!(reservation(&"f".repeat(MAX_ACCOUNT_BYTES)).len() <= MAX_ACCOUNT_BYTES);
    }
}
