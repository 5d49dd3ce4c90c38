//! `tercet certificate`: shows what a takeover has carried on, and checks that a replica holds exactly that.
//!
//! Invariant: the certificate's statements about a journal are not trusted: its chain is recomputed from the creation record. Entries
//! that are lost on every node are passed and named.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use serde::{Deserialize, Serialize};
use tercet_base::input;
use tercet_clearing::overrides::Doubt;
use tercet_datadir::data_dir::unhex;
use tercet_datadir::epoch::{Contact, Record, Start};
use tercet_proto::canonical::sha256;
use tercet_proto::v1;
use tercet_proto::v1::Consistency;

use crate::common::anyway::AnywayArgs;
use crate::common::connect::EndpointArgs;
use crate::common::doubted::stop_unless;
use crate::common::exit::{Exit, Failure};
use crate::common::output::{counted, hex, print, utc};
use crate::common::replicas::chain::{Recomputed, name_gaps};
use crate::common::replicas::{Finding, Reader};
use crate::recovery::premises::{self, PREMISES};

/// `tercet certificate VERB`.
#[derive(Debug, Subcommand)]
pub(crate) enum CertificateCommand {
    /// Shows which entries the last takeover has kept, and what may be lost
    Show(ShowArgs),
    /// Recomputes every journal of a certificate from a replica
    Verify(VerifyArgs),
}

/// Arguments of `tercet certificate show`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet certificate show
  tercet certificate show --json > position.json

Every node that belongs to the epoch says the same.")]
pub(crate) struct ShowArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// The epoch that the takeover began; without it, the newest
    #[arg(long, value_name = "NUMBER", default_value_t = 0, hide_default_value = true)]
    epoch: u64,
    /// Prints the certificate as JSON, to be kept and verified
    #[arg(long)]
    json: bool,
}

/// Arguments of `tercet certificate verify`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet certificate verify position.json
  tercet certificate verify position.json --endpoint c1:7201

Reads every entry that the certificate covers from the node at the endpoint, and recomputes the chains. Exit code 5 when anything differs.
Exit code 6 names the entries that are lost on every node. The chain then goes on from the hash that the node states behind them.")]
pub(crate) struct VerifyArgs {
    /// A certificate as `tercet certificate show --json` prints it
    #[arg(value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    anyway: AnywayArgs,
    #[command(flatten)]
    endpoint: EndpointArgs,
}

/// The certificate as it is stored in a file.
#[derive(Debug, Serialize, Deserialize)]
struct Certificate {
    format: u32,
    /// The number of the epoch that the takeover has begun.
    epoch: u64,
    /// SHA-256 of the takeover record; the first 16 bytes are the epoch's id.
    record_sha256: String,
    /// The takeover record (WIRE.md).
    record: String,
    journals: Vec<Journal>,
    statements: Vec<Statement>,
    /// What the statements about class `geo` take for granted.
    #[serde(default)]
    premises: String,
    #[serde(default)]
    taken_over_at: String,
    #[serde(default)]
    contacts: Vec<LastContact>,
}

/// The survivors' last contact with a leader of one group.
#[derive(Debug, Serialize, Deserialize)]
struct LastContact {
    group: u32,
    /// None: it is not known.
    at: Option<String>,
    /// Whether nothing accounts for the time from then until the takeover.
    unexplained_gap: bool,
}

/// A journal's state at the beginning of the epoch.
#[derive(Debug, Serialize, Deserialize)]
struct Journal {
    journal: String,
    group: u32,
    seq: u64,
    chain_hash: String,
    /// The last entry that was known to be committed.
    committed_seq: u64,
    business_date: String,
}

/// A statement about one group.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Statement {
    group: u32,
    /// "proven", "bounded", "unknown"
    certainty: String,
    what: String,
    because: String,
    /// The last contact that it rests on, and what it takes for granted.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    premises: String,
}

/// Shows or verifies.
///
/// # Errors
/// Exit code 5 if anything differs from the certificate.
pub(crate) async fn certificate(command: CertificateCommand) -> Result<(), Failure> {
    match command {
        CertificateCommand::Show(args) => {
            let certified = args.endpoint.connect()?.certificate(args.epoch).await?;
            let certificate = Certificate::new(&certified)?;
            if args.json {
                let text = serde_json::to_string_pretty(&certificate);
                return print(&text.map_err(|error| Failure::failed(error.to_string()))?);
            }
            print(&certificate.describe())
        }
        CertificateCommand::Verify(args) => verify(args).await,
    }
}

/// What a certificate says, without its journals.
pub(super) fn statements_of(certified: v1::PositionCertificate) -> Result<String, Failure> {
    Ok(Certificate::new(&v1::PositionCertificate { journals: Vec::new(), ..certified })?.describe())
}

impl Certificate {
    fn new(certified: &v1::PositionCertificate) -> Result<Self, Failure> {
        let record = Record::decode(&certified.record)
            .map_err(|error| Failure::failed(format!("the node's takeover record: {error}")))?;
        let journals = certified.journals.iter().map(|certified| {
            let journal = certified.journal.clone().unwrap_or_default();
            let head = journal.head.unwrap_or_default();
            Journal {
                journal: journal.name,
                group: journal.group,
                seq: head.seq,
                chain_hash: hex(&head.chain_hash),
                committed_seq: certified.committed.as_ref().map_or(0, |head| head.seq),
                business_date: journal.business_date,
            }
        });
        let contact = |(group, start): (u32, &Start)| LastContact {
            group,
            at: Some(start.contact.last_us()).filter(|at_us| *at_us != 0).map(utc),
            unexplained_gap: !start.contact.is_vouched(),
        };
        Ok(Self {
            format: 1,
            epoch: record.epoch().number,
            record_sha256: hex(&sha256(&certified.record)),
            record: hex(&certified.record),
            journals: journals.collect(),
            statements: (0..)
                .zip(&record.groups)
                .flat_map(|(group, start)| {
                    let allowed = certified.degrade_after_ms.get(group as usize).copied();
                    let degrade_after_ms = allowed.unwrap_or(start.contact.degrade_after_ms);
                    let contact = Contact { degrade_after_ms, ..start.contact };
                    statements(group, &Start { contact, ..start.clone() }, &record, certified.lost_epoch)
                })
                .collect(),
            premises: PREMISES.into(),
            taken_over_at: utc(record.made_at_us),
            contacts: (0..).zip(&record.groups).map(contact).collect(),
        })
    }

    fn describe(&self) -> String {
        let mut text = format!(
            "epoch {}, taken over at {}, takeover record {}\n",
            self.epoch, self.taken_over_at, self.record_sha256
        );
        for Statement { group, certainty, what, because, premises } in &self.statements {
            let separator = if premises.is_empty() { "" } else { "; " };
            text += &format!("group {group}, {certainty}: {what} ({because}{separator}{premises})\n");
        }
        for journal in &self.journals {
            let entries = counted(journal.seq, "entry", "entries");
            text += &format!(
                "journal {}: {entries} carried on, {} of them known to be committed, chain hash {}\n",
                journal.journal, journal.committed_seq, journal.chain_hash
            );
        }
        text.trim_end().to_owned()
    }
}

/// What is proven, bounded or unknown about a group's start. `lost_epoch`: an epoch of which nothing was carried on, or 0.
///
/// Each receipt of class `geo` that was not degraded rests on a flush in every site. So it is here if all voters of one site went on, and have
/// run since their last contact with a leader.
fn statements(group: u32, start: &Start, record: &Record, lost_epoch: u64) -> Vec<Statement> {
    let say = |certainty: &str, what: String, because: &str, premises: &str| Statement {
        group,
        certainty: certainty.into(),
        what,
        because: because.into(),
        premises: premises.into(),
    };
    let Start { contact, committed, .. } = start;
    let is_cut = record.losses.iter().any(|loss| loss.group == group);
    let is_whole = record.left_out.is_empty() && !is_cut;
    let last = premises::last_contact(contact.last_us(), (record.made_at_us, "the takeover"));
    let watched = format!("{last}; {}; provided that {PREMISES}", premises::gap(false));
    let geo_through = if lost_epoch == 0 { contact.geo_acked.max(*committed) } else { *committed };
    let later = format!("receipts of class geo after entry {geo_through} of the log");
    let geo = if is_cut {
        let what = format!("receipts of any class after entry {} of the log", start.last.index);
        say("unknown", what, "the log of this site was damaged behind it, and its end was given up", &last)
    } else if !is_whole {
        say(
            "unknown",
            later,
            &format!("they may rest on node {:?}, which was given up, too", record.left_out),
            &last,
        )
    } else if !contact.is_vouched() {
        say("unknown", later, &format!("{last}; {}", premises::gap(true)), "")
    } else {
        let what = "every receipt of class geo that was not marked as degraded is here";
        say("proven", what.into(), "each rests on a flush by a node that went on", &watched)
    };
    let through = format!("everything that was acknowledged through entry {committed} of the log is here");
    let mut said = vec![say("proven", through, "it was known to be committed", ""), geo];
    if contact.last_us() == 0 {
        said.push(say(
            "unknown",
            "whether class geo was degraded".into(),
            "no leader of the city has told this site",
            "",
        ));
    } else if contact.is_vouched() && (is_whole || contact.degraded_since > 0) {
        let (certainty, what, because) = degradation(contact);
        said.push(say(certainty, what, because, &watched));
    }
    if lost_epoch > 0 {
        let what = format!("what was acknowledged in epoch {lost_epoch}: all of it is missing");
        said.push(say(
            "unknown",
            what,
            "the survivors were fenced, and only that epoch's own nodes hold it",
            "",
        ));
    }
    // Without a tuple of the city's leader, the survivors may be in the city themselves.
    let is_remote = record.left_out.is_empty() || contact.is_vouched();
    let because =
        if is_remote { "it is on the city's disks" } else { "it is on the disks that were given up" };
    said.push(say(
        "unknown",
        format!("what was acknowledged as class city after entry {committed} of the log"),
        because,
        "",
    ));
    said
}

/// What may be missing because class `geo` did not wait for this site: how certain that is, what, and why. An earlier degradation does not
/// matter, for it ended only when this site had everything.
fn degradation(contact: &Contact) -> (&'static str, String, &'static str) {
    match (contact.degraded_since, contact.degrade_after_ms) {
        (0, 0) => (
            "proven",
            "nothing of class geo is missing, unless the city has declared this site lost and gone on".into(),
            "at the last contact it was not degraded, and the policy required the remote site",
        ),
        (0, after_ms) => {
            let after_us = i64::try_from(after_ms.saturating_mul(1_000)).unwrap_or(i64::MAX);
            let until = utc(contact.last_us().saturating_add(after_us));
            (
                "bounded",
                format!("nothing of class geo is missing that was acknowledged before {until}"),
                "by the clock of the city's leader, which may have degraded it from then on",
            )
        }
        (since, _) => (
            "bounded",
            format!("class geo was degraded from entry {since} of the log on"),
            "the regime record is here; its budget bounds what may be missing",
        ),
    }
}

/// Reads a certificate and its takeover record.
fn read(file: &Path) -> Result<(Certificate, Record), Failure> {
    let fault = |what: &dyn std::fmt::Display| Failure::input(format!("{}: {what}", file.display()));
    let text = input::read_text(file, input::MEDIUM).map_err(|error| fault(&error))?;
    let kept: Certificate =
        serde_json::from_str(&text).map_err(|error| fault(&format!("no certificate: {error}")))?;
    let bytes = unhex(&kept.record).unwrap_or_default();
    if hex(&sha256(&bytes)) != kept.record_sha256 {
        return Err(fault(&"the takeover record is not the one that record_sha256 names"));
    }
    let record = Record::decode(&bytes).map_err(|error| fault(&error))?;
    Ok((kept, record))
}

/// The takeover record of a certificate.
///
/// # Errors
/// It cannot be read, or is damaged.
pub(crate) fn record_in(file: &Path) -> Result<Record, Failure> {
    read(file).map(|(_, record)| record)
}

async fn verify(args: VerifyArgs) -> Result<(), Failure> {
    let wrong = |what: String| Failure::new(Exit::Verification, what);
    let (kept, record) = read(&args.file)?;
    let client = args.endpoint.connect_to_one()?;
    let address = args.endpoint.endpoints_and_options()?.0.into_iter().next().unwrap_or_default();
    let endpoint = client.endpoint_of(&v1::NodeInfo { client: address, ..Default::default() });
    let certified = client.certificate(kept.epoch).await?;
    if certified.record != record.encode() {
        return Err(wrong(format!("this node knows epoch {} by another takeover record", kept.epoch)));
    }
    let indexed = Certificate::new(&certified)?.journals;
    let mut unread = Vec::new();
    for journal in &kept.journals {
        let found = client.get_journal(&journal.journal, Consistency::Local).await?;
        let mut recomputed = Recomputed::from_creation(&found).map_err(|fault| wrong(fault.to_string()))?;
        let reader = Reader { client: &client, endpoint: &endpoint, journal: &found };
        match reader.read_through(&mut recomputed, journal.seq).await {
            Ok(()) => {}
            Err(Finding::Wrong(what)) => return Err(wrong(format!("journal {}: {what}", journal.journal))),
            Err(other) => return Err(Failure::failed(format!("journal {}: {other:?}", journal.journal))),
        }
        let chain_hash = if recomputed.is_in_gap() {
            // The node's index keeps the hash of a lost entry.
            let known =
                indexed.iter().find(|known| known.journal == journal.journal && known.seq == journal.seq);
            let other_end = || {
                wrong(format!("journal {}: the takeover did not end at seq {}", journal.journal, journal.seq))
            };
            known.ok_or_else(other_end)?.chain_hash.clone()
        } else {
            hex(recomputed.chain_hash())
        };
        if chain_hash != journal.chain_hash {
            let (name, seq, stated) = (&journal.journal, journal.seq, &journal.chain_hash);
            return Err(wrong(format!(
                "journal {name}, seq {seq}: chain hash {chain_hash}, the certificate says {stated}"
            )));
        }
        let entries = counted(journal.seq, "entry", "entries");
        let mut line =
            format!("journal {}: {entries} as certified, chain hash {chain_hash}", journal.journal);
        if !recomputed.gaps().is_empty() {
            let lost = name_gaps(recomputed.gaps());
            unread.push(format!(
                "journal {}: {lost} lost on every node, in a hole of the log",
                journal.journal
            ));
            line += &format!("; {lost} lost and NOT READ");
        }
        print(&line)?;
    }
    if unread.is_empty() {
        return Ok(());
    }
    let why =
        format!("{}. The certified hash proves only the entries after the last hole", unread.join("; "));
    stop_unless(&args.anyway.given()?, Doubt::LostRecords, Exit::InPart, &why)
}

#[cfg(test)]
mod tests {
    use tercet_datadir::epoch::Epoch;
    use tercet_storage::LogPoint;

    use super::*;

    fn said(contact: Contact, left_out: &[u64]) -> Vec<Statement> {
        let last = LogPoint { term: 3, index: 40 };
        let start = Start { last, committed: 38, term: 1_003, voters: vec![5], contact };
        let record = Record {
            cluster_id: [7; 16],
            follows: Epoch::FIRST,
            made_at_us: 9_000_000,
            survivors: Vec::new(),
            lost_zones: Vec::new(),
            left_out: left_out.to_vec(),
            groups: Vec::new(),
            losses: Vec::new(),
            confirmed_by: Vec::new(),
        };
        statements(0, &start, &record, 0)
    }

    fn certainty(contact: Contact) -> Vec<String> {
        said(contact, &[]).into_iter().map(|statement| statement.certainty).collect()
    }

    #[test]
    fn a_statement_is_as_certain_as_its_premise() {
        let told = Contact { quorum_us: 2, echoed_us: 3, ..Contact::default() };
        assert_eq!(certainty(told), ["proven", "proven", "proven", "unknown"], "the remote site is required");
        assert_eq!(
            certainty(Contact::default()),
            ["proven", "unknown", "unknown", "unknown"],
            "nobody has told"
        );
        assert_eq!(certainty(Contact { degrade_after_ms: 2_000, ..told })[2], "bounded");
        assert_eq!(certainty(Contact { degrade_after_ms: 2_000, degraded_since: 7, ..told })[2], "bounded");
    }

    /// A directory that was put back to an earlier state looks like one whose node was only restarted.
    #[test]
    fn nothing_of_class_geo_is_proven_across_an_unexplained_gap() {
        let told = Contact { quorum_us: 2_000_000, echoed_us: 3_000_000, ..Contact::default() };
        let contact = "the last contact with a leader was at 1970-01-01T00:00:02Z, 7 s before the takeover";
        let of_geo = |contact| {
            said(contact, &[]).into_iter().filter(|one| one.what.contains("geo")).collect::<Vec<_>>()
        };
        let [gap] = &of_geo(told.unvouched())[..] else { panic!("one statement") };
        assert!(
            gap.certainty == "unknown"
                && gap.because.contains(contact)
                && gap.because.contains("UNEXPLAINED"),
            "{gap:?}"
        );
        let watched = of_geo(told);
        assert_eq!(watched.len(), 2);
        assert!(
            watched.iter().all(|one| one.premises.contains(contact) && one.premises.contains(PREMISES)),
            "{watched:?}"
        );
    }

    /// Regression: "class geo was never degraded" was called proven, although only the policy at the end is known. A degradation that had
    /// not ended was hidden by a policy that requires the remote site by now.
    #[test]
    fn only_what_is_known_of_degradation_is_called_proven() {
        let told = Contact { quorum_us: 2, echoed_us: 3, ..Contact::default() };
        assert!(
            said(told, &[])[2]
                .what
                .starts_with("nothing of class geo is missing, unless the city has declared")
        );
        let degraded = &said(Contact { degraded_since: 7, ..told }, &[])[2];
        assert_eq!(
            (&*degraded.certainty, &*degraded.what),
            ("bounded", "class geo was degraded from entry 7 of the log on")
        );
        assert!(
            said(told, &[4]).iter().all(|statement| !statement.what.contains("missing")),
            "a node here is given up"
        );
    }
}
