//! What exactly has caused a refusal, where its reason does not tell. A program chooses its next step, or its advice, by this.
//!
//! Invariant: the name of a cause never changes its meaning. A caller that does not know a cause goes by the reason.

macro_rules! causes {
    ($($(#[$doc:meta])* $variant:ident $name:literal,)*) => {
        /// The value of the metadata [`CAUSE`](super::CAUSE). "Facts" are further keys of the metadata.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Cause {
            $($(#[$doc])* $variant,)*
        }

        impl Cause {
            /// Every cause.
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            /// Its name in the metadata.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }
        }
    };
}

causes! {
    /// The postings would take an account below its floor or beyond its debit cap. Nodes do not send it.
    DebitCap "debit-cap",
    /// The postings would take an account above its ceiling.
    Ceiling "ceiling",
    /// A hold debits and credits one account, and would exceed one of its limits.
    HoldLimit "hold-limit",
    /// A posting names an account that is not declared.
    AccountUndeclared "account-undeclared",
    /// A declaration names an account that is declared already.
    AccountDeclared "account-declared",
    /// The account is frozen for this side.
    AccountFrozen "account-frozen",
    /// The account is closed.
    AccountClosed "account-closed",
    /// The journal lacks the currency of a posting or a limit. Facts: `currency`, if it is that of a posting.
    CurrencyMissing "currency-missing",
    /// The entry names a session that is not open.
    SessionNotOpen "session-not-open",
    /// The entry is recorded as refused. Facts: `seq`.
    RefusedBefore "refused-before",
    /// The journal is no production journal, or lacks something to become one. Facts: `journal`.
    NotForProduction "not-for-production",
    /// The journal does not let holds state their own time-out.
    OwnTimeoutsOff "own-timeouts-off",
    /// The business date is not cut off.
    NotCutOff "not-cut-off",
    /// The late session of the business date is open.
    LateSessionOpen "late-session-open",
    /// A session is open, so it cannot be settled. Facts: `journal`, `session`.
    SessionOpen "session-open",
    /// The session has several currencies, and the request names none.
    SeveralCurrencies "several-currencies",
    /// The journal has no SETTLEMENT account. Facts: `journal`, and `participant`, the usual name for one.
    NoSettlementAccount "no-settlement-account",
    /// The cluster before a restore may have sent instructions for the session.
    SentBeforeRestore "sent-before-restore",
    /// The value date of a settlement is past.
    ValueDatePast "value-date-past",
    /// A record of a settlement may be forged. Facts: `journal`, `seq`.
    RecordSuspect "record-suspect",
    /// Reversals contradict the records of a settlement.
    ReversalsContradict "reversals-contradict",
    /// The account of a claim differs from its covers and repayments.
    DebtDiffers "debt-differs",
    /// Acknowledged entries may be missing after a takeover or a restore.
    RecoveryOpen "recovery-open",
    /// There is no abandoned history with this id.
    HistoryUnknown "history-unknown",
    /// The last salvage has left entries undecided.
    EntriesUndecided "entries-undecided",
    /// Nodes that a takeover has given up may still acknowledge entries.
    NodesUnfenced "nodes-unfenced",
    /// The node is a member of this epoch. Facts: `node`.
    NodeIsMember "node-is-member",
    /// A later epoch has begun without the asked node.
    Fenced "fenced",
    /// Nodes that the takeover would give up show signs of life.
    SignsOfLife "signs-of-life",
    /// A voter of the surviving site does not answer. Facts: `node`.
    VoterSilent "voter-silent",
    /// The takeover has to give up the end of a log. Facts: `group`, `after_index`.
    LossNotAccepted "loss-not-accepted",
    /// The node gives up the end of a log only when it starts.
    RestartNeeded "restart-needed",
    /// A survivor does not pledge. Facts: `node`, and `plan_hash` if it has refused.
    PledgeMissing "pledge-missing",
    /// The node has stopped for a takeover.
    TakeoverBegun "takeover-begun",
    /// No takeover is under way, and a group has no leader.
    TakeoverOver "takeover-over",
    /// The group is being repaired on the asked node.
    Quarantined "quarantined",
    /// The stored bytes of a record are damaged on the asked node.
    RecordDamaged "record-damaged",
    /// The call needs an approval, and has none.
    ApprovalMissing "approval-missing",
    /// The asked node belongs to no cluster yet.
    NotFounded "not-founded",
    /// The cluster has no access table.
    NoAccessTable "no-access-table",
    /// The access table denies a node that a group needs.
    DenialStopsGroup "denial-stops-group",
    /// After the change, the loss of a zone or a node would stop the group.
    PlacementWeaker "placement-weaker",
    /// Another zone is evacuated already.
    ZoneEvacuated "zone-evacuated",
    /// The cluster's topology lacks the zone of a new member.
    ZoneUnknown "zone-unknown",
    /// The site that is said to be lost is in contact.
    SiteInContact "site-in-contact",
    /// The file differs from the members. Facts: `to_promote` and `to_remove`, each with names between commas.
    MembersDiffer "members-differ",
    /// A member does not speak the level.
    NodesBehind "nodes-behind",
    /// The level of a node is not known yet. The raise can be repeated soon.
    NodeJustStarted "node-just-started",
    /// The conversion of a journal needs a decision. Facts: `journal`, the first of them.
    ConversionUndecided "conversion-undecided",
    /// The request needs a higher level than the cluster has.
    LevelTooLow "level-too-low",
    /// An earlier release has made the journal, and it is not converted yet. Facts: `journal`.
    NotConverted "not-converted",
    /// An entry moves a wallet and a bank's position, and no other bank funds that.
    WalletUnfunded "wallet-unfunded",
    /// The journal has no sessions, and the entry's date has not begun anywhere.
    DateNotBegun "date-not-begun",
    /// Class `geo` is refused, because a site is out of reach. Facts: `site`.
    SiteAway "site-away",
    /// The entry may repeat another one. Facts: `seq` and `may_repeat`, that one's key, unless it is of the same request.
    MayRepeat "may-repeat",
    /// Two entries of the request have one reference, and their keys do not say that they are parts of one payment.
    RepeatedInRequest "repeated-in-request",
}
