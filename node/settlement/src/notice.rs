//! The table of notices: everything that a command says as a warning while it goes on, each with the reason why it is harmless.
//!
//! Invariant: no notice is about money, an instruction, a delivery or a verdict that may be wrong. That is a
//! [`Doubt`](crate::overrides::Doubt), which stops the step.

#[cfg(test)]
mod tests;

macro_rules! notices {
    ($($variant:ident $name:literal $why:literal,)*) => {
        /// A kind of harmless warning.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Notice {
            $(#[doc = $why] $variant,)*
        }

        impl Notice {
            /// Every notice.
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            /// Its name in JSON and in the manual.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            /// Why a command may go on.
            #[must_use]
            pub const fn why_harmless(self) -> &'static str {
                match self {
                    $(Self::$variant => $why,)*
                }
            }
        }
    };
}

notices! {
    // Any command.
    OddName "odd-name" "The node refuses a new name that is not plain, so the name is either known or leads to a refusal.",
    Overridden "overridden" "It repeats a doubt that somebody has overridden by name, or a loss that somebody has accepted.",
    Retrying "retrying" "A request or a round of the backup is repeated. If that never succeeds, the exit code or the nodes' alarm of a stale backup says so.",
    SpareKey "spare-key" "One of several keys is missing or does not fit. Another one opens the data, or the command fails.",
    Context "context" "It is about the file of contexts on this machine, and nothing is sent to a cluster.",
    SeveralMoments "several-moments" "Each row is right as of its own seq, and the output says so. No step is decided from a listing.",
    NotSalvaged "not-salvaged" "The answer is right for the entries that the journal has. Steps that need the lost ones stop at the doubt `open-recovery`.",

    // Journals, accounts and payments.
    CurrencyNickname "currency-nickname" "A payment in a currency that the journal lacks is refused, and the ISO code can still be added.",
    PositiveFloor "positive-floor" "A floor above 0 only refuses payments, and can be changed.",
    AliasHasAccount "alias-has-account" "What is booked on that account is still returned and settled there. New payments to it are refused.",
    DetailUnread "detail-unread" "The change is booked and has its receipt. Only a detail of its description is missing.",
    SentTwice "sent-twice" "A key is booked once, whoever sends it, and every sender gets the same receipt.",
    LineRefused "line-refused" "It names a line that has no effect, and the command exits with 6.",
    RefusedInLostHistory "refused-in-lost-history" "The lost history had refused these entries, so they have never moved money.",
    PartlyPosted "partly-posted" "A VOID frees only what is left of a hold. Its POSTs have receipts of their own.",
    NothingToShow "nothing-to-show" "The range that was asked for has no entries, and none is shown.",
    WaitsForSite "waits-for-site" "What is shown is at every site. The entries behind it are shown once they are, too.",

    // Import and delivery.
    NotBooked "not-booked" "It says why import does not book a transaction or a file. The exit code is not 0.",
    BookedWrongly "booked-wrongly" "It names an entry of an earlier import that contradicts its file. Nothing is booked, and the exit code is 6 until that entry is reversed.",
    KnownPayment "known-payment" "The transaction was booked before and gets its first answer. Nothing is booked again, and nothing that the journal has kept of it contradicts the file.",
    PassedOver "passed-over" "Nothing in it is booked or answered. An import exits with 6 if a file there holds complete instructions, and a delivery stops if it needs one.",
    ReadAsSent "read-as-sent" "The payment has the banks, amount and references that its sender wrote. A branch pays through its head office, a TillTm is only a wish, and text is never calculated.",
    NotCheckable "not-checkable" "`import --check` books nothing and knows no journal. The import itself decides this, and stops if it is in doubt.",
    NotSummarised "not-summarised" "The record only saves later work: without it, a new outbox writes files again under their old numbers.",
    DeliveredAsAsked "delivered-as-asked" "The operator has asked for this with --begin, --void-from or --without-originals.",
    DeliveredForm "delivered-form" "The bank gets every amount and text, only in another form: as a row, or with the envelope that was recorded.",
    NoBank "no-bank" "The entry credits no bank, as a payment between wallets does, so no bank has a customer to credit.",

    // Settlement, sessions and days.
    OneSite "one-site" "After a takeover there is no second site, and the takeover's approvers have decided to go on.",
    SiteLost "site-lost" "An operator has accepted that risk with `tercet policy set --site-lost`, and `health` exits with 1 until the policy is revoked.",
    DoneBefore "done-before" "Nothing is booked again, and each transfer keeps its UETR, by which the central bank knows a copy.",
    InPlan "in-plan" "`PlanSettlement` tells a program of a value date, a cover, or the state of its accounts. The plan's entries allow for it.",
    DebtNotDue "debt-not-due" "The payee's other debt is not overdue. Once it is, the doubt `payee-owes` stops the pay-out.",
    CoverRule "cover-rule" "It names a rule by which a cover or a repayment is shared out. The amounts follow that rule.",
    DebtsBack "debts-back" "A retraction only shows debts that exist. A bank beyond its cap cannot pay until it is within it.",
    RecordIgnored "record-ignored" "The entry is no operator's record, or an operator has rejected it, so no amount rests on it.",
    RecordUnchecked "record-unchecked" "The record's postings agree with it. `settle check` fails if it is older than the rule that keeps its key for operators, until somebody accepts it.",
    NodeSilent "node-silent" "A majority of the voters has computed the hash that is sealed.",
    CalendarEnding "calendar-ending" "Every step until then is known. Afterwards the command fails, and the date stays open.",
    OwnClockOff "own-clock-off" "The time on which most nodes agree is used.",

    // Statements, packs and reconciliation.
    NotFinal "not-final" "The date is not frozen or not sealed yet. The output is right as of the seq or for the day hash that it states.",
    RefusedEntry "refused-entry" "The proof itself says that its entry was refused, and both verifiers print that.",
    DetailNotCompared "detail-not-compared" "It is a name, a text or a further figure, or the flags leave it out. Whatever may be a payment of the account is the doubt `not-compared`.",
    OnlyCsv "only-csv" "A camt.053 cannot hold the amount. The CSV has the whole statement.",
    PackReplaced "pack-replaced" "The earlier pack is of another date, and can be made again byte for byte.",
    UnprovenDigits "unproven-digits" "All amounts are proven in minor units. The pack of the date that added the currency proves where its decimal point stands.",

    // The cluster, security, storage and recovery.
    NotSaved "not-saved" "The lost access table is printed instead, and the salvage stays unfinished until it is applied or left out.",
    OutOfScope "out-of-scope" "It names what this run was not given to read. The verdict is only about the rest.",
    DamageBypassed "damage-bypassed" "A damaged copy is passed over or written again. If a record that is needed has no other copy, the command fails.",
    Tampering "tampering" "It says more about damage for which the command exits with 5.",
    BackupDamaged "backup-damaged" "Stopping a running backup would leave new payments without a copy, too. `backup run --once` and `backup verify` do not exit with 0 for it.",
    BackupStore "backup-store" "A backup begins, or its store or its keys have changed. The cluster has every record, and the round writes what the store lacks.",
    BackupPending "backup-pending" "A checkpoint, a point or its report is still to come. No record is lost by that, and the next round makes up for it.",
    BackupClock "backup-clock" "This machine's clock and the backup's differ. The times of the nodes or of the entries count instead.",
    BackupBeforeTakeover "backup-before-takeover" "The cluster has every entry of the point, and the drill counts what the point lacks against its target.",
    PlanDetail "plan-detail" "The plan states it, and changes nothing. A loss in it was asked for with `--partial`, `--point`, `--until` or `--through`.",
    RestoreDetail "restore-detail" "It tells how to start the restored nodes. A node that is started otherwise refuses, or raises an alarm.",
    RecoveryDetail "recovery-detail" "It is about the cluster's protection from now on. Every acknowledged entry is still counted by the verdict of `recovery status`.",
    WriteOff "write-off" "It says what is given up by a command that exists for that, and that records who did it and why. A later salvage can still book it.",
    OldDirectory "old-directory" "The old directory is kept whole, and its history stays open until it is salvaged or written off.",
    MigrationSource "migration-source" "The old directories stay as they are, and a migration refuses if acknowledged entries may be missing.",
    Unencrypted "unencrypted" "It is about who can read a disk, and changes no entry. A node that has lost its encryption raises an alarm.",
    UnmatchedName "unmatched-name" "The name matches nothing yet, and the table is refused if that would leave a journal with payments open or a denied key working.",
    DeniedNodes "denied-nodes" "A denial must not wait. Payments that cannot be placed without those nodes are refused, and `health` shows it.",
    Compiler "compiler" "No fault of that compiler is known to change an entry, and `tercet verify` recomputes every chain and balance.",
    Unreachable "unreachable" "An address or a certificate does not fit, so connections fail. No request is answered wrongly.",
}
