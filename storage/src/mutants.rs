//! Mutants: deliberate faults in the code. They prove that the simulation would find such faults.
//!
//! Production code calls [`Mutant::is_planted`] where a fault would be. Without the feature `mutants` this is the constant `false`,
//! and the compiler removes the check. With the feature, at most one mutant is active on a thread, and only after a call of
//! [`plant`].
//!
//! Invariant: a build without the feature cannot contain an active fault.

macro_rules! mutants {
    ($($variant:ident $name:literal: $what:literal,)*) => {
        /// A fault in the log, a node or its ledger. All of them are defined here, in the lowest crate that has any.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Mutant {
            $(#[doc = $what] $variant,)*
        }

        impl Mutant {
            /// Every mutant.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// The mutant's name on the command line.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }

            /// A description of the fault.
            #[must_use]
            pub const fn what(self) -> &'static str {
                match self { $(Self::$variant => $what,)* }
            }
        }
    };
}

mutants! {
    AckBeforeFsync "ack-before-fsync": "the log answers a batch when it is submitted",
    VoteNotPersisted "vote-not-persisted": "the log answers a vote and does not write it",
    AppendFlushedEarly "append-flushed-early": "openraft is told that an append is flushed when the log has taken it",
    CommittedTruncated "committed-truncated": "a start drops the last record of the log",
    ReadWithoutQuorum "read-without-quorum": "a leader reads without asking anybody whether it still leads",
    OlderTermsPlaced "older-terms-placed": "a watermark passes entries that a former leader wrote, on their own",
    KeysLost "keys-lost": "keys that a checkpoint has moved to the index are not found again",
    GateIgnored "gate-ignored": "a reply does not wait for its class",
    QuarantinedAcknowledges "quarantined-acknowledges": "a group of which rot has taken something takes part as if nothing were lost",
    SiteIgnored "site-ignored": "class geo is satisfied by two zones, whichever site they are in",
    IncarnationIgnored "incarnation-ignored": "what a node acknowledged counts on when it comes back with another data directory",
    BudgetForgotten "budget-forgotten": "each new leader begins the budget of the degraded regime anew",
    TupleBeforeFlush "tuple-before-flush": "a remote node keeps what a leader says of it before it has flushed that",
    GeoReadAsCity "geo-read-as-city": "a linearizable read of a journal of class geo waits for what class city demands",
    InheritedForgotten "inherited-forgotten": "a new leader takes it that former ones have acknowledged nothing",
    UnplacedShown "unplaced-shown": "a read shows what is applied, placed or not",
    BalancesUnplaced "balances-unplaced": "balances of class geo include entries that are not placed",
    EchoAlone "echo-alone": "a tuple goes by the answers of its own node, whoever has left the leader",
    LostIsRefused "lost-is-refused": "a forwarded append without an answer counts as not carried out",
    EpochIgnored "epoch-ignored": "messages between nodes count whatever epoch they are of",
    PledgeForgotten "pledge-forgotten": "a node that is killed forgets that it has stopped for a takeover",
    TailCut "tail-cut": "a takeover goes on from what is known to be committed",
    LeastChosen "least-chosen": "of several survivors' logs a takeover goes on from the one that ends first",
    MapNotAdopted "map-not-adopted": "after a takeover group 0 does not learn of the journals that only other groups know",
    FencedForgotten "fenced-forgotten": "a fenced node that is killed takes part again",
    FencedByGreeting "fenced-by-greeting": "nodes that a takeover has given up are fenced only where a greeting gets through",
    LostEpochKept "lost-epoch-kept": "fenced nodes that take over claim to hold all that was acknowledged up to their committed index",
    FloorIgnored "floor-ignored": "a node may lead before its log is copied",
    AloneAsCity "alone-as-city": "what the remote site has acknowledged alone counts as class city",
    CheckpointUnflushed "checkpoint-unflushed": "a checkpoint does not wait until the log is flushed as far",
    VoteOnce "vote-once": "the log answers a vote when its first copy is durable",
    VoteNotRepeated "vote-not-repeated": "recovery does not write a vote again of which one copy is lost",
    DamagedIsAbsent "damaged-is-absent": "a node that is asked for an entry that rot has taken says that it never had it",
    LeaderRestored "leader-restored": "a leader that restarts goes on leading its term",
    LimitAfterApply "limit-after-apply": "an entry is booked before its accounts' limits are looked at",
    SessionByClock "session-by-clock": "the session of an entry is that of its day by the leader's clock, whatever the log has ended",
    RefusalForgotten "refusal-forgotten": "the key of an entry that is recorded as refused is not remembered",
    WitnessUnchecked "witness-unchecked": "the entry that another one is about may have other content than the link says",
    TargetMissed "target-missed": "an entry that the leader had not applied when it proposed one about it counts as missing",
    StreamUnordered "stream-unordered": "the requests of a stream to one journal are carried out side by side",
    UnknownOvertaken "unknown-overtaken": "a stream goes on with later requests after an unknown outcome",
    HeldForgotten "held-forgotten": "a cut-off forgets what holds reserve that have not expired",
    SettlementCounted "settlement-counted": "the postings of a settlement count in the positions of the open session",
    SettledTwice "settled-twice": "a session that is settled can be settled again",
    CreditCarried "credit-carried": "under session caps, a credit of one session covers debits of another",
    SealUnchained "seal-unchained": "a seal need not follow the last one",
    PurgeBeforeSync "purge-before-sync": "records are purged although their unit is not synced",
    UncommittedArchived "uncommitted-archived": "a unit takes records that are flushed, committed or not",
    QuietNeverCut "quiet-never-cut": "a group that writes little is never cut",
    RowLostInMerge "row-lost-in-merge": "a merge of tables loses a key, and its result is not compared",
    BadPageIsNew "bad-page-is-new": "a key whose page cannot be read counts as new",
    TableListedEarly "table-listed-early": "a table is listed although it is not synced",
    UnreadableUnitAbsent "unreadable-unit-absent": "a node that is asked for an entry of an unreadable unit says that it never had it",
    ReadyIgnored "ready-ignored": "a start does not finish a copy that is ready",
    CopyBeforeFloor "copy-before-floor": "an empty node copies a group before its floor is set",
    CopyOfOlderEpoch "copy-of-older-epoch": "a copy is installed although its offer is of an older epoch",
    FollowerLeftWaiting "follower-left-waiting": "a leader waits for a unit that its follower does not need",
    SafeTailAsCity "safe-tail-as-city": "a safe tail shows what any other reader is shown",
    OldAnswersConfirm "old-answers-confirm": "answers that arrive during a read confirm it, however old their requests are",
    HeartbeatVoteUnchecked "heartbeat-vote-unchecked": "the quick answer to a heartbeat does not compare the vote",
    VoteDeadlineFixed "vote-deadline-fixed": "a vote counts only if it is stored and answered within the election time-out",
    GeoKeepsTurn "geo-keeps-turn": "a large request keeps its turn while it waits for the remote site",
    LinksIgnored "links-ignored": "a forecast assumes that the remaining voters reach each other",
    WatermarkUnrecorded "watermark-unrecorded": "an idle leader does not record which entries have reached every site",
    FiltersMismatched "filters-mismatched": "an append to a missing journal shifts the filters' answers for the keys behind it",
    RecordsTrusted "records-trusted": "a writer may append the records of a settlement, and they are not judged",
    ReferencesUnclaimed "references-unclaimed": "a journal with unique references books a program's payment after the same one from a file",
    AliasPosted "alias-posted": "a journal with unique references books postings to an alias, which has no cap",
    ConditionsIgnored "conditions-ignored": "applying does not judge the conditions of an append",
    SetOffForgotten "set-off-forgotten": "late money goes to a survivor that has not paid its own share",
    RepaidTwice "repaid-twice": "a repeated repayment is not recognised by its reference",
    PlansUnread "plans-unread": "an outbox delivers by its own progress, and not by the journal's",
    LostFilesIgnored "lost-files-ignored": "file numbers that a bank has from a lost history are used again",
    TimeoutEarly "timeout-early": "a leader times a hold out by its wall clock alone",
    InheritedHoldsTimeOut "inherited-holds-time-out": "holds from before a takeover time out while their POSTs may still be salvaged",
    RejectionForgotten "rejection-forgotten": "import books a transaction that it has rejected before",
    TransferTakenForCover "transfer-taken-for-cover": "every pacs.009 may repeat the UETR of a pacs.008 or a row",
    DateInIdentity "date-in-identity": "a TxId that comes again on another date is another payment",
    RowLosesCustomer "row-loses-customer": "the journal does not keep a row's other columns",
    SenderForgotten "sender-forgotten": "an import for any sender books what was rejected for its sender",
    OtherPayerUnseen "other-payer-unseen": "a UETR may reach its payee again from another payer",
    StatedSeqIgnored "stated-seq-ignored": "a return is matched by its references, whatever seq it states",
    RepeatedInRequest "repeated-in-request": "equal entries of one request share their UETR",
    OnlyFirstHoldClaims "only-first-hold-claims": "only the first hold of a request claims a shared UETR",
    ReturnClaimsPost "return-claims-post": "the id of a return is used once for each POST of its payment",
    RefusedReturnCounts "refused-return-counts": "a refused return counts against what is left of a POST",
    SharesDelivered "shares-delivered": "each share of a divided return is delivered as a transaction of its own",
    FeeIsPayee "fee-is-payee": "an account that collects fees counts as a payee",
    FeeMakesPayer "fee-makes-payer": "a payee that pays the fee counts as a payer",
    PayerGuessed "payer-guessed": "any payer of an entry may get the return of any of its payees",
    EarlierHoldsMissed "earlier-holds-missed": "a search follows only the holds of its own dates",
    EndsIgnored "ends-ignored": "a copy of a fenced directory counts as whole, wherever it ends",
    SurvivorBelieved "survivor-believed": "salvage believes a survivor that may have taken over from an older copy",
    SnapshotsBelieved "snapshots-believed": "salvage believes recorded ends that the logs contradict",
    ForkDismissed "fork-dismissed": "what a resumed snapshot has acknowledged counts as written by a replaced leader",
    ClosedForGood "closed-for-good": "a closed history ignores later evidence",
    RecoveryUndoubted "recovery-undoubted": "a production journal ends sessions and dates during an open recovery",
    SentOutPassedOver "sent-out-passed-over": "salvage passes over a payment without a receipt that a settlement has instructed",
    ChangesForgotten "changes-forgotten": "salvage ignores lost changes to the cluster",
    OnlyNewestHistory "only-newest-history": "a recovery counts as over when its newest history is closed",
    FormerDirectoryCounts "former-directory-counts": "a directory that its node did not use last counts as that voter's",
    DefaulterShares "defaulter-shares": "a bank that has defaulted in another session is given a share of a loss",
    RepaidInTwoSessions "repaid-in-two-sessions": "one late payment repays the covers of two sessions",
    NewerBalancesIgnored "newer-balances-ignored": "a start loads the base of the balances without the later checkpoints",
    OwnTimeoutEarly "own-timeout-early": "a leader judges the time-out that a hold states by its wall clock alone",
}

#[cfg(feature = "mutants")]
std::thread_local! {
    static PLANTED: std::cell::Cell<Option<Mutant>> = const { std::cell::Cell::new(None) };
}

/// Activates a mutant on this thread, and deactivates the former one. None: no mutant. Does nothing without the feature.
pub fn plant(mutant: Option<Mutant>) {
    #[cfg(feature = "mutants")]
    PLANTED.set(mutant);
    #[cfg(not(feature = "mutants"))]
    let _ = mutant;
}

impl Mutant {
    /// Whether this mutant is active on this thread.
    #[inline(always)]
    #[must_use]
    pub fn is_planted(self) -> bool {
        #[cfg(feature = "mutants")]
        return PLANTED.get() == Some(self);
        #[cfg(not(feature = "mutants"))]
        false
    }
}
