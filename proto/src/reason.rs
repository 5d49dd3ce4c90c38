//! The reasons for refusals: a closed list that clients may rely on.
//!
//! Invariants: a reason's name never changes its meaning; every reason has one gRPC code, and states whether the outcome is
//! definite (nothing was appended, and nothing will be) or unknown; `proto/ERRORS.md` contains the same table, and a test compares
//! them.

use std::fmt;

use tonic::Code;

/// What a refusal means for the request's effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// The request had no effect and will have none.
    Definite,
    /// The request may have taken effect, or may still do so.
    Unknown,
}

impl Outcome {
    /// The word used in `ERRORS.md`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Definite => "definite",
            Self::Unknown => "unknown",
        }
    }
}

/// How a client should continue after a refusal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Retry {
    /// Repeating is useless: the answer will be the same, or a person must intervene.
    Never,
    /// Repeat the same request (the same keys, the same content), after a pause.
    SameRequest,
    /// Correct the request, then send it.
    AfterFixing,
}

impl Retry {
    /// The words used in `ERRORS.md`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Never => "never",
            Self::SameRequest => "same request",
            Self::AfterFixing => "after fixing it",
        }
    }
}

/// One row of the table.
struct Row {
    reason: Reason,
    name: &'static str,
    code: Code,
    outcome: Outcome,
    retry: Retry,
    describe: &'static str,
}

macro_rules! reasons {
    ($($variant:ident $name:literal $code:ident $outcome:ident $retry:ident $describe:literal;)+) => {
        /// A stable reason, sent as `google.rpc.ErrorInfo.reason` in domain [`DOMAIN`](crate::refusal::DOMAIN).
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub enum Reason {
            $(#[doc = $describe] $variant,)+
        }

        impl Reason {
            /// Every reason, in the order of `ERRORS.md`.
            pub const ALL: &'static [Reason] = &[$(Reason::$variant),+];
        }

        const TABLE: &[Row] = &[$(Row {
            reason: Reason::$variant,
            name: $name,
            code: Code::$code,
            outcome: Outcome::$outcome,
            retry: Retry::$retry,
            describe: $describe,
        }),+];
    };
}

reasons! {
    Unbalanced "UNBALANCED" InvalidArgument Definite AfterFixing
        "The debits do not equal the credits in every currency of the entry.";
    AmountInvalid "AMOUNT_INVALID" InvalidArgument Definite AfterFixing
        "An amount is not between 1 and 2^63-1 minor units, or sums overflow.";
    CurrencyUnknown "CURRENCY_UNKNOWN" InvalidArgument Definite AfterFixing
        "A posting's currency is not one of the journal's.";
    CurrencyInvalid "CURRENCY_INVALID" InvalidArgument Definite AfterFixing
        "A currency code is not three capital letters.";
    PostingsInvalid "POSTINGS_INVALID" InvalidArgument Definite AfterFixing
        "The number of postings is not 2 to 128, or a kind without postings has some.";
    SideInvalid "SIDE_INVALID" InvalidArgument Definite AfterFixing
        "A posting's side is neither debit nor credit.";
    AccountInvalid "ACCOUNT_INVALID" InvalidArgument Definite AfterFixing
        "An account is not 1 to 64 bytes of UTF-8 without control, bidirectional, zero-width and other characters that do not show; or it looks like another account, or is not plain where the journal demands that.";
    KeyInvalid "KEY_INVALID" InvalidArgument Definite AfterFixing
        "A key is not 1 to 64 bytes of UTF-8 without control characters; or it looks like another key, or is not plain where the journal demands that.";
    KeyRepeated "KEY_REPEATED" InvalidArgument Definite AfterFixing
        "Two entries of one request have the same key and other content.";
    KindInvalid "KIND_INVALID" InvalidArgument Definite AfterFixing
        "An entry's kind is missing or not known, or the entry has not the body of its kind.";
    KindUnimplemented "KIND_UNIMPLEMENTED" Unimplemented Definite Never
        "Entries of this kind are not taken by this version.";
    BusinessDateInvalid "BUSINESS_DATE_INVALID" InvalidArgument Definite AfterFixing
        "A business date is not a calendar date written YYYY-MM-DD.";
    EntryRefused "ENTRY_REFUSED" FailedPrecondition Definite AfterFixing
        "An entry with this key and content was refused before, and recorded as that; a corrected one needs a key of its own.";
    BusinessDateClosed "BUSINESS_DATE_CLOSED" FailedPrecondition Definite AfterFixing
        "The entry's business date lies before the journal's.";
    BusinessDateNotOpen "BUSINESS_DATE_NOT_OPEN" FailedPrecondition Definite AfterFixing
        "The entry's business date lies after the journal's, whose sessions decide which date is open.";
    LinkInvalid "LINK_INVALID" InvalidArgument Definite AfterFixing
        "The entry's link to another one is missing, incomplete, or does not belong to its kind, or its key only looks like one of the journal.";
    AccountRuleInvalid "ACCOUNT_RULE_INVALID" InvalidArgument Definite AfterFixing
        "What the entry says of an account cannot be: an unknown value, a currency twice, a floor above the ceiling, or a participant that looks like another one.";
    AccountUnknown "ACCOUNT_UNKNOWN" FailedPrecondition Definite AfterFixing
        "No entry has declared this account.";
    AccountConflict "ACCOUNT_CONFLICT" FailedPrecondition Definite AfterFixing
        "An account's side, participant and role never change, a POSITION account needs a participant, and a journal has 10,000 participants at most.";
    AccountFrozen "ACCOUNT_FROZEN" FailedPrecondition Definite AfterFixing
        "The account's status refuses the posting.";
    AccountClosed "ACCOUNT_CLOSED" FailedPrecondition Definite AfterFixing
        "The account is closed.";
    AccountNotEmpty "ACCOUNT_NOT_EMPTY" FailedPrecondition Definite AfterFixing
        "An account can be closed only when its balances are zero and it has no open holds.";
    LimitExceeded "LIMIT_EXCEEDED" FailedPrecondition Definite AfterFixing
        "The entry would move an account beyond its limit; metadata `short_by` says by how many minor units.";
    TargetNotFound "TARGET_NOT_FOUND" FailedPrecondition Definite AfterFixing
        "The journal has no entry with the key that the link names, or it came with the same request.";
    TargetMismatch "TARGET_MISMATCH" FailedPrecondition Definite AfterFixing
        "The entry that the link names has other content.";
    TargetKind "TARGET_KIND" FailedPrecondition Definite AfterFixing
        "The entry that the link names cannot be the target: it has another kind, or was refused.";
    ReversedAlready "REVERSED_ALREADY" FailedPrecondition Definite Never
        "Nothing is left of the entry to reverse; metadata `by_seq` names the entry that has reversed the last of it.";
    ReversalExceeds "REVERSAL_EXCEEDS" FailedPrecondition Definite AfterFixing
        "The postings do not mirror what is left of the entry; metadata `left` is what is left for the posting.";
    HoldResolved "HOLD_RESOLVED" FailedPrecondition Definite Never
        "Nothing is left of the hold.";
    HoldExpired "HOLD_EXPIRED" FailedPrecondition Definite Never
        "The hold's expiry date has passed.";
    HoldExceeded "HOLD_EXCEEDED" FailedPrecondition Definite AfterFixing
        "A posting is not among those that are left of the hold; metadata `left` is what is left for it.";
    HoldsFull "HOLDS_FULL" ResourceExhausted Definite SameRequest
        "The journal has as many open holds as it may; nothing was appended.";
    AccountsFull "ACCOUNTS_FULL" ResourceExhausted Definite AfterFixing
        "The entry needs a new account, and its journal or group has as many as it may; nothing was appended. Known accounts can be used.";
    CutoffConflict "CUTOFF_CONFLICT" FailedPrecondition Definite AfterFixing
        "The cut-off names another business date or session than the open one: perhaps somebody has cut already.";
    SessionClosed "SESSION_CLOSED" FailedPrecondition Definite AfterFixing
        "The session that the entry would end is not open.";
    SessionsUnused "SESSIONS_UNUSED" FailedPrecondition Definite Never
        "The journal has no sessions: it was made with days = LABELS.";
    ReferenceInvalid "REFERENCE_INVALID" InvalidArgument Definite AfterFixing
        "A reference is longer than 35 characters or has control characters, or the UETR is not a lower-case UUIDv4.";
    PayloadTooLarge "PAYLOAD_TOO_LARGE" InvalidArgument Definite AfterFixing
        "A payload is larger than 64 KiB.";
    RequestEmpty "REQUEST_EMPTY" InvalidArgument Definite AfterFixing
        "The request has no entries.";
    RequestTooLarge "REQUEST_TOO_LARGE" InvalidArgument Definite AfterFixing
        "The request has more than 8,192 entries or more than 4 MiB encoded.";
    JournalNameInvalid "JOURNAL_NAME_INVALID" InvalidArgument Definite AfterFixing
        "A journal's name does not match [a-z0-9_-]{1,64}.";
    JournalReserved "JOURNAL_RESERVED" PermissionDenied Definite AfterFixing
        "Journals whose names begin with _ are the system's: clients can neither make them nor append to them.";
    CurrenciesInvalid "CURRENCIES_INVALID" InvalidArgument Definite AfterFixing
        "A journal's currencies are not 1 to 16 different codes with 0 to 4 digits.";
    ClassInvalid "CLASS_INVALID" InvalidArgument Definite AfterFixing
        "The durability class is not known.";
    ConsistencyInvalid "CONSISTENCY_INVALID" InvalidArgument Definite AfterFixing
        "The consistency is not known.";
    PageTokenInvalid "PAGE_TOKEN_INVALID" InvalidArgument Definite AfterFixing
        "The page token is not one that this method returned for this request.";
    PageSizeInvalid "PAGE_SIZE_INVALID" InvalidArgument Definite AfterFixing
        "The page size is above the method's maximum.";
    RangeInvalid "RANGE_INVALID" InvalidArgument Definite AfterFixing
        "The seq range ends before it begins.";
    HistoryForked "HISTORY_FORKED" FailedPrecondition Definite Never
        "The entry that the reader has read last is not in the journal: a takeover has gone on without it. Metadata `seq` names it.";
    SelectorMissing "SELECTOR_MISSING" InvalidArgument Definite AfterFixing
        "Neither seq nor key says which entry is meant.";
    RequestMalformed "REQUEST_MALFORMED" InvalidArgument Definite AfterFixing
        "The request is malformed in a way that no other reason names.";
    MethodUnknown "METHOD_UNKNOWN" Unimplemented Definite AfterFixing
        "The asked address has no such service or method.";
    EncodingUnsupported "ENCODING_UNSUPPORTED" Unimplemented Definite AfterFixing
        "The request is compressed in another way than with gzip.";

    JournalNotFound "JOURNAL_NOT_FOUND" NotFound Definite AfterFixing
        "No journal has this name.";
    EntryNotFound "ENTRY_NOT_FOUND" NotFound Definite AfterFixing
        "The journal has no entry with this seq or key.";
    AccountNotFound "ACCOUNT_NOT_FOUND" NotFound Definite AfterFixing
        "No ACCOUNT entry has declared the account that is asked for.";
    SessionNotFound "SESSION_NOT_FOUND" NotFound Definite AfterFixing
        "The journal has not had this session yet.";
    JournalExists "JOURNAL_EXISTS" AlreadyExists Definite Never
        "A journal of this name exists with other settings.";
    KeyConflict "KEY_CONFLICT" AlreadyExists Definite Never
        "The key is in the journal with other content; metadata `seq` and `key` name the original.";
    NodeNotFound "NODE_NOT_FOUND" NotFound Definite AfterFixing
        "The topology has no node of this name.";
    GroupNotFound "GROUP_NOT_FOUND" NotFound Definite AfterFixing
        "The cluster has no group of this number.";
    TransferRefused "TRANSFER_REFUSED" FailedPrecondition Definite SameRequest
        "Leadership was not moved: the target is down, lags, or may not lead.";

    OperationRunning "OPERATION_RUNNING" FailedPrecondition Definite SameRequest
        "Another planned operation is under way; the message says which, and until when.";
    MemberRefused "MEMBER_REFUSED" FailedPrecondition Definite AfterFixing
        "The members were not changed: the node is in no state for it, or the placement would be weaker; the message says which.";
    TopologyRefused "TOPOLOGY_REFUSED" FailedPrecondition Definite AfterFixing
        "The cluster's topology was not changed: a field never changes, or it was changed meanwhile; the message says which.";
    LevelRefused "LEVEL_REFUSED" FailedPrecondition Definite AfterFixing
        "The request needs a higher level; or the level was not raised, because a node speaks less, or has just started and its level is not known yet. The message says which.";

    DrillRefused "DRILL_REFUSED" FailedPrecondition Definite AfterFixing
        "The node imposes no fault: its topology file does not allow drills, or no such drill is under way; the message says which.";
    TakeoverRefused "TAKEOVER_REFUSED" FailedPrecondition Definite AfterFixing
        "There was no takeover: it is not needed, is not possible here, or what was confirmed has changed; the message says which.";

    AccessRefused "ACCESS_REFUSED" FailedPrecondition Definite AfterFixing
        "The access table was not changed: it breaks a rule, or it was changed meanwhile; the message says which.";
    ApprovalNeeded "APPROVAL_NEEDED" FailedPrecondition Definite AfterFixing
        "Other people have to approve this first, or their approval does not fit; the message says why.";
    RateLimited "RATE_LIMITED" ResourceExhausted Definite SameRequest
        "The caller sends more requests a second than the access table allows it.";
    PermissionDenied "PERMISSION_DENIED" PermissionDenied Definite Never
        "The cluster's access table does not let the caller do this.";
    PeerIdentity "PEER_IDENTITY" PermissionDenied Definite Never
        "A message between nodes names another sender than the certificate that it came with.";

    Fenced "FENCED" Unavailable Definite SameRequest
        "A takeover has begun another epoch without the asked node; ask a node of that epoch.";
    EpochAhead "EPOCH_AHEAD" Unavailable Definite SameRequest
        "The caller has seen a later epoch than the asked node is in; ask a node of that epoch.";
    NoLeader "NO_LEADER" Unavailable Definite SameRequest
        "No leader is known to the asked node; an election is probably going on.";
    NotAMember "NOT_A_MEMBER" Unavailable Definite SameRequest
        "The asked node was removed from the group and hears of nothing any more; ask another node.";
    PlacementUnreachable "PLACEMENT_UNREACHABLE" Unavailable Definite SameRequest
        "The durability class cannot be reached now, or the budget for doing without the remote site is spent; nothing was appended.";
    Overloaded "OVERLOADED" ResourceExhausted Definite SameRequest
        "The node cannot answer within the deadline, or holds as many requests, bytes or open files as it may; nothing was proposed.";
    CallerStalled "CALLER_STALLED" DeadlineExceeded Definite SameRequest
        "The caller sent no more of a request for too long, which was not taken, or took nothing of a stream of entries, which ends there.";
    DiskFull "DISK_FULL" ResourceExhausted Definite SameRequest
        "The leader's disk is nearly full, or its log's next segment cannot be made now (the message says which); nothing was proposed. Reads go on.";
    DiskStalled "DISK_STALLED" Unavailable Definite SameRequest
        "The leader's disk finishes no write; nothing was proposed. Leadership moves to a node whose disk does.";
    ReplicasDiffer "REPLICAS_DIFFER" Unavailable Definite SameRequest
        "Replicas hold different entries, and a majority does not hold those of the asked node; nothing was appended. An operator has to look.";
    Recovering "RECOVERING" Unavailable Definite SameRequest
        "The node has not finished its start, repairs the damaged group, or the cluster is being formed; nothing was proposed.";
    ShuttingDown "SHUTTING_DOWN" Unavailable Definite SameRequest
        "The node is stopping; nothing was proposed.";
    StorageFailed "STORAGE_FAILED" Unavailable Definite SameRequest
        "A write or flush failed on the asked node before this request, which was not proposed; the node stops for good, ask another.";
    WrongCluster "WRONG_CLUSTER" FailedPrecondition Definite Never
        "The caller belongs to another cluster or to an older life of this one.";
    OutcomeUnknown "OUTCOME_UNKNOWN" Unknown Unknown SameRequest
        "What was proposed may or may not be in the journal; repeating the same request resolves it.";
    Internal "INTERNAL" Internal Unknown SameRequest
        "Something failed that should not; the node's log tells more.";
    DeadlineExceeded "DEADLINE_EXCEEDED" DeadlineExceeded Unknown SameRequest
        "The call's deadline passed before it had an answer; what it asked for may have been carried out.";
    StreamAborted "STREAM_ABORTED" Aborted Definite SameRequest
        "An earlier request of this `AppendStream` or `AppendMany` has an unknown outcome, so this one was not proposed; send both again, in their order, in a new call.";

    SessionOpen "SESSION_OPEN" FailedPrecondition Definite AfterFixing
        "The session that the entry would settle is not closed.";
    NotPrepared "NOT_PREPARED" FailedPrecondition Definite AfterFixing
        "A settlement cannot be FINAL before it is PREPARED.";
    SettledAlready "SETTLED_ALREADY" FailedPrecondition Definite Never
        "The session is settled in this currency; metadata `seq` and `reference` say by what.";
    SettlementMismatch "SETTLEMENT_MISMATCH" FailedPrecondition Definite AfterFixing
        "The request does not cancel each participant's position exactly, or has postings to other accounts than POSITION and SETTLEMENT ones.";
    CurrencyConflict "CURRENCY_CONFLICT" FailedPrecondition Definite AfterFixing
        "The currency is known with other digits, or the journal has 16 currencies.";
    DayOpen "DAY_OPEN" FailedPrecondition Definite AfterFixing
        "The business date is not frozen: it is not cut off, or its late session is open.";
    DayNotFound "DAY_NOT_FOUND" NotFound Definite AfterFixing
        "The journal has not had this business date.";
    DayNotReady "DAY_NOT_READY" Unavailable Definite SameRequest
        "The asked node is building a day file; metadata `date`, `seq` and `head_seq` say how far it is.";
    DayMismatch "DAY_MISMATCH" FailedPrecondition Definite AfterFixing
        "The seal has another hash than the leader computes for the date.";
    SealConflict "SEAL_CONFLICT" FailedPrecondition Definite AfterFixing
        "The seal does not follow the journal's last one: the date is sealed already, or an earlier one is not.";
    ConditionFailed "CONDITION_FAILED" FailedPrecondition Definite AfterFixing
        "A condition of the request does not hold: read again, and decide again.";
}

impl Reason {
    fn row(self) -> &'static Row {
        // One macro defines the enum and the table, in the same order.
        &TABLE[self as usize]
    }

    /// The name on the wire, in SCREAMING_SNAKE_CASE.
    pub fn as_str(self) -> &'static str {
        self.row().name
    }

    /// The reason with this name on the wire. None if this version does not know it.
    pub fn parse(name: &str) -> Option<Self> {
        TABLE.iter().find(|row| row.name == name).map(|row| row.reason)
    }

    /// The gRPC code of a refusal with this reason.
    pub fn grpc_code(self) -> Code {
        self.row().code
    }

    /// Whether the request is known to have had no effect.
    pub fn outcome(self) -> Outcome {
        self.row().outcome
    }

    /// Whether this refusal of one attempt also settles an earlier attempt that may still be in flight or whose answer was lost.
    /// That is so only if every attempt with this content gets the same answer, whenever it arrives.
    pub fn settles_earlier_attempts(self) -> bool {
        if self.outcome() == Outcome::Unknown {
            return false;
        }
        match self {
            // The journal, and so its currency, may have been created in between.
            Self::CurrencyUnknown => false,
            // A used key stays used, and so does a name. A business date never goes back (and if the entries had been appended
            // before, the answer would have been their receipts).
            Self::KeyConflict
            // What is reversed, resolved or expired stays so.
            | Self::ReversedAlready
            | Self::HoldResolved
            | Self::HoldExpired
            | Self::SessionsUnused
            | Self::JournalExists
            | Self::BusinessDateClosed
            | Self::KindUnimplemented
            | Self::JournalReserved => true,
            _ => self.is_malformed(),
        }
    }

    /// Whether the request itself is wrong, whatever the state of the journal: it can never be carried out.
    pub fn is_malformed(self) -> bool {
        self.grpc_code() == Code::InvalidArgument
    }

    /// How a client should continue.
    pub fn retry(self) -> Retry {
        self.row().retry
    }

    /// The meaning, in one sentence.
    pub fn describe(self) -> &'static str {
        self.row().describe
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The gRPC name of a status code, e.g. `INVALID_ARGUMENT`.
pub const fn code_name(code: Code) -> &'static str {
    match code {
        Code::Ok => "OK",
        Code::Cancelled => "CANCELLED",
        Code::Unknown => "UNKNOWN",
        Code::InvalidArgument => "INVALID_ARGUMENT",
        Code::DeadlineExceeded => "DEADLINE_EXCEEDED",
        Code::NotFound => "NOT_FOUND",
        Code::AlreadyExists => "ALREADY_EXISTS",
        Code::PermissionDenied => "PERMISSION_DENIED",
        Code::ResourceExhausted => "RESOURCE_EXHAUSTED",
        Code::FailedPrecondition => "FAILED_PRECONDITION",
        Code::Aborted => "ABORTED",
        Code::OutOfRange => "OUT_OF_RANGE",
        Code::Unimplemented => "UNIMPLEMENTED",
        Code::Internal => "INTERNAL",
        Code::Unavailable => "UNAVAILABLE",
        Code::DataLoss => "DATA_LOSS",
        Code::Unauthenticated => "UNAUTHENTICATED",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;
    use std::fmt::Write as _;

    /// The table of `ERRORS.md`.
    fn table() -> String {
        let mut table =
            String::from("| reason | gRPC code | outcome | repeat | meaning |\n|---|---|---|---|---|\n");
        for &reason in Reason::ALL {
            let (outcome, retry) = (reason.outcome().as_str(), reason.retry().as_str());
            let code = code_name(reason.grpc_code());
            writeln!(table, "| `{reason}` | {code} | {outcome} | {retry} | {} |", reason.describe()).unwrap();
        }
        table
    }

    #[test]
    fn errors_md_is_this_table() {
        let document = include_str!("../ERRORS.md");
        let table = table();
        assert!(document.contains(&table), "ERRORS.md must hold exactly this table:\n{table}");
        let rows = document.lines().filter(|line| line.starts_with("| `")).count();
        assert_eq!(rows, Reason::ALL.len(), "ERRORS.md has rows beside the table");
    }

    #[test]
    fn errors_md_says_which_refusals_settle_an_earlier_attempt() {
        let (malformed, others): (Vec<&Reason>, _) =
            Reason::ALL.iter().partition(|reason| reason.is_malformed());
        let open: Vec<_> = malformed.iter().filter(|reason| !reason.settles_earlier_attempts()).collect();
        assert_eq!(open, [&&Reason::CurrencyUnknown]);
        let settling = others.iter().filter(|reason| reason.settles_earlier_attempts());
        let settling: Vec<String> = settling.map(|reason| format!("`{reason}`")).collect();
        let listed = format!("any INVALID_ARGUMENT but `CURRENCY_UNKNOWN`, and {}.", settling.join(", "));
        let document: Vec<&str> = include_str!("../ERRORS.md").split_whitespace().collect();
        assert!(document.join(" ").contains(&listed), "ERRORS.md must say: {listed}");
    }

    #[test]
    fn names_are_stable_words() {
        let mut seen = BTreeSet::new();
        for &reason in Reason::ALL {
            let name = reason.as_str();
            assert!(name.len() <= 63 && name.chars().all(|c| c.is_ascii_uppercase() || c == '_'), "{name}");
            assert!(seen.insert(name), "{name} twice");
            assert_eq!(Reason::parse(name), Some(reason));
            assert!(reason.describe().ends_with('.'), "{name}");
        }
        assert_eq!(Reason::parse("unbalanced"), None);
        assert_eq!(Reason::parse(""), None);
    }

    #[test]
    fn outcome_and_retry_agree() {
        for &reason in Reason::ALL {
            if reason.outcome() == Outcome::Unknown {
                assert_eq!(
                    reason.retry(),
                    Retry::SameRequest,
                    "{reason}: only repeating resolves an unknown"
                );
            }
            if reason.grpc_code() == Code::InvalidArgument {
                assert_eq!(
                    (reason.outcome(), reason.retry()),
                    (Outcome::Definite, Retry::AfterFixing),
                    "{reason}"
                );
            }
            if reason.grpc_code() == Code::Unavailable {
                assert_eq!(reason.retry(), Retry::SameRequest, "{reason}");
            }
            assert_ne!(reason.grpc_code(), Code::Ok);
        }
    }
}
