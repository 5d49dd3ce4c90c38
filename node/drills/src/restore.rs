//! The report of a restore drill, as JSON and as a page.
//!
//! Invariants: it passes only if every check and every given target is met; every text is escaped in the page.

use jiff::Timestamp;
use maud::{Html, html};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tercet_base::hex::encode as hex;
use tercet_program::html::page;
use tercet_proto::canonical::sha256;
use tercet_proto::money::format_count;

use crate::checks::Check;
use crate::page::{STYLE, check_table, duration, fact_table, figure, target, verdict};
use crate::report::{FORMAT, PASSED, Summary};
use crate::untested::NotTested;

/// The report. Times are RFC 3339 in UTC.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RestoreReport {
    pub format: u32,
    /// The key of its entry in the cluster.
    pub id: String,
    pub drill: String,
    pub cluster_id: String,
    pub version: String,
    pub begun: String,
    pub ended: String,
    pub backup: String,
    /// None: none could be read.
    pub point: Option<String>,
    pub targets: Targets,
    pub checks: Vec<Value>,
    pub steps: Vec<Step>,
    /// As they were restored and verified.
    pub journals: Vec<Journal>,
    /// From the beginning until one node's directory was ready. None: it never was.
    pub rto_ms: Option<f64>,
    /// The point's age at the beginning.
    pub rpo_ms: Option<f64>,
    /// The clients' entries that the cluster had at the beginning, and the point lacks. None: they could not be counted.
    pub missing: Option<u64>,
    /// The entries that count in the balances, but lie in a hole. None: there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unreadable: Option<u64>,
    pub verdict: String,
    #[serde(default, skip_serializing_if = "NotTested::is_empty")]
    pub not_tested: NotTested,
    /// The digest of report.html, which the digest of this file thereby covers. None: the report is older than 0.4.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page_sha256: Option<String>,
}

/// What a drill is to show. None: it is only measured.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Targets {
    pub rto_ms: Option<f64>,
    pub rpo_ms: Option<f64>,
}

/// A step, and how long it took.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Step {
    pub what: String,
    pub lasts_ms: f64,
}

/// A restored journal.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Journal {
    pub name: String,
    pub last_seq: u64,
    pub chain_hash: String,
}

impl RestoreReport {
    /// A report without any step yet.
    pub fn begin(begun: Timestamp) -> Self {
        let (format, drill) = (FORMAT, "restore".to_owned());
        let (id, version) = (super::report::id_of(&drill, begun), env!("CARGO_PKG_VERSION").into());
        Self { format, id, drill, version, begun: begun.to_string(), ..Self::default() }
    }

    /// Judges the drill.
    pub fn conclude(&mut self, checks: &[Check]) {
        self.ended = Timestamp::now().to_string();
        self.checks = checks.iter().map(Check::to_value).collect();
        let missed = |what: &str, found: Option<f64>, target: Option<f64>| {
            let (found, target) = found.zip(target).filter(|(found, target)| found > target)?;
            Some(format!("{what} {}, the target is {}", duration(found), duration(target)))
        };
        let fault = checks.iter().find_map(|check| check.found.clone().err());
        let fault = fault.or_else(|| missed("the restore took", self.rto_ms, self.targets.rto_ms));
        let fault = fault.or_else(|| missed("the newest point's age was", self.rpo_ms, self.targets.rpo_ms));
        let is_untold = self.targets.rpo_ms.is_some() && self.rpo_ms.is_none();
        let untold = "the newest point's age is unknown: it is dated after this machine's clock; compare the clocks, or give --endpoint";
        let fault = fault.or_else(|| is_untold.then(|| untold.to_owned()));
        self.verdict = fault.map_or(PASSED.into(), |why| format!("failed: {why}"));
    }

    /// Marks the targets that could not have been missed. No point can be older than the history, whose age may be unknown.
    pub fn mark_untested(&mut self, history_age_ms: Option<f64>) {
        let is_unmeasured = self.targets.rto_ms.is_some() && self.rto_ms.is_none();
        self.not_tested.rto = is_unmeasured.then(|| "the restore did not finish".into());
        self.not_tested.rpo = self.targets.rpo_ms.and_then(|target| match self.rpo_ms {
            None => Some("the point's age was not measured".into()),
            Some(found) => history_age_ms.filter(|age| age.max(found) <= target).map(|age| {
                format!("it allows {}, and the whole history is only {} old", duration(target), duration(age))
            }),
        });
    }

    pub fn passed(&self) -> bool {
        self.verdict == PASSED
    }

    /// None: the bytes are no such report of this version.
    pub fn from_json(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok().filter(|report: &Self| report.format == FORMAT)
    }

    /// What the cluster keeps of it, once it is written as `json`.
    pub fn summary(&self, json: &[u8]) -> Summary {
        let (drill, verdict, report_sha256) = (self.id.clone(), self.verdict.clone(), hex(&sha256(json)));
        Summary { drill, verdict, rto_ms: self.rto_ms, missing: self.missing, report_sha256 }
    }

    /// One page of HTML that needs nothing else.
    pub fn page(&self) -> String {
        let note =
            |ms: Option<f64>, is_tested| ms.map_or("no target".into(), |ms| target(&duration(ms), is_tested));
        let counted = if self.missing.is_some() {
            "in the cluster, but not in the backup"
        } else {
            "the cluster was not read"
        };
        let figures = [
            figure(
                "Recovery time (RTO)",
                self.rto_ms.map(duration),
                &note(self.targets.rto_ms, self.not_tested.rto.is_none()),
            ),
            figure(
                "Age of the restore point (RPO)",
                self.rpo_ms.map(duration),
                &note(self.targets.rpo_ms, self.not_tested.rpo.is_none()),
            ),
            figure("Missing entries", self.missing.map(format_count), counted),
            self.unreadable.map_or_else(Html::default, |count| {
                figure("Unreadable entries", Some(format_count(count)), "lost in a hole of the log")
            }),
        ];
        let facts = fact_table(&[
            ("Time", super::page::when(&self.begun, &self.ended)),
            ("Backup", self.backup.clone()),
            ("Point", self.point.clone().unwrap_or_else(|| "none".into())),
            ("Cluster", self.cluster_id.clone()),
            ("Version", self.version.clone()),
            ("Record", self.id.clone()),
        ]);
        let body = html! {
            h1 { "Restore drill" }
            (verdict(&self.verdict, self.passed(), self.unreadable.is_some(), &self.not_tested))
            dl { @for figure in figures { (figure) } }
            (facts)
            h2 { "Steps" }
            p { "The recovery time ends when one node's directory is ready. Starting the nodes and moving the clients are not measured." }
            table { @for step in &self.steps { tr { td .num { (duration(step.lasts_ms)) } td { (step.what) } } } }
            h2 { "Checks" }
            (check_table(&self.checks))
            @if !self.journals.is_empty() {
                h2 { "Restored journals" }
                table {
                    tr { th { "journal" } th .num { "last seq" } th { "chain hash" } }
                    @for Journal { name, last_seq, chain_hash } in &self.journals {
                        tr { td { (name) } td .num { (format_count(*last_seq)) } td { code { (chain_hash) } } }
                    }
                }
            }
        };
        page(&format!("Drill {}", self.id), STYLE, &body)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn concluded(found: Result<String, String>, rto_ms: Option<f64>, rpo_ms: Option<f64>) -> RestoreReport {
        let mut report = RestoreReport::begin(Timestamp::UNIX_EPOCH);
        (report.rto_ms, report.rpo_ms, report.targets) =
            (Some(2_000.0), Some(9_000.0), Targets { rto_ms, rpo_ms });
        report.conclude(&[Check { what: "chains".into(), found, why: "", mend: "" }]);
        report
    }

    #[test]
    fn a_failed_check_or_a_missed_target_fails_the_drill() {
        let verdict = |rto_ms, rpo_ms| concluded(Ok(String::new()), rto_ms, rpo_ms).verdict;
        assert_eq!([verdict(None, None), verdict(Some(2_000.0), Some(9_000.0))], ["passed"; 2]);
        assert_eq!(verdict(Some(1_000.0), None), "failed: the restore took 2 s, the target is 1 s");
        assert_eq!(verdict(None, Some(5_000.0)), "failed: the newest point's age was 9 s, the target is 5 s");
        assert_eq!(concluded(Err("x is missing".into()), None, None).verdict, "failed: x is missing");
    }
}
