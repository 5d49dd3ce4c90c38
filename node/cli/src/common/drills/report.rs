//! The report of a drill, and the summary of it that the cluster keeps.
//!
//! Invariants: times are on the clock of the process that has run the drill, in milliseconds, because the nodes' clocks may differ; the
//! summary is a function of the report's bytes.

use std::time::Instant;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tercet_proto::canonical::sha256;
use tercet_proto::client::Client;
use tercet_proto::v1;
use time::format_description::well_known::Rfc3339;
use time::macros::format_description;
use time::{Date, OffsetDateTime};

use super::external::{IS_EXTERNAL, TakenOver, Witnessed};
use super::plan::{Drill, Mode, Targets};
use crate::common::checks::Check;
use crate::common::exit::Failure;
use crate::common::output::{Column, hex, printable, table};
use crate::common::views;

pub(crate) const FORMAT: u32 = 1;
pub(crate) const PASSED: &str = "passed";
const OBSERVED: &str = "observed: nothing was imposed";
/// A picture shows this much before a step, and after its last mark.
const MARGIN_MS: f64 = 500.0;
const PICTURE_PARTS: usize = 200;

/// The report.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Report {
    pub(crate) format: u32,
    /// The drill's name and time: the key of its entry in the cluster.
    pub(crate) id: String,
    pub(crate) drill: String,
    pub(crate) mode: Mode,
    pub(crate) cluster_id: String,
    pub(crate) version: String,
    /// RFC 3339, UTC.
    pub(crate) begun: String,
    pub(crate) ended: String,
    pub(crate) targets: Targets,
    pub(crate) checks: Vec<Value>,
    pub(crate) steps: Vec<StepReport>,
    pub(crate) probed: Option<Probed>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) takeover: Option<TakenOver>,
    /// The longest time without an acknowledgement in any step.
    pub(crate) rto_ms: Option<f64>,
    /// Why it was aborted; empty: it was not.
    pub(crate) aborted: String,
    pub(crate) verdict: String,
}

/// What a step has done.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct StepReport {
    pub(crate) what: String,
    /// Since the drill's beginning.
    pub(crate) from_ms: f64,
    /// Until the cluster has recovered from it, or the drill was aborted.
    pub(crate) lasts_ms: f64,
    /// The longest time without an acknowledgement. It may go on if the drill was aborted. None: nothing was ever acknowledged.
    pub(crate) rto_ms: Option<f64>,
    /// The ends of that time, since the step's beginning.
    pub(crate) gap_ms: Option<(f64, f64)>,
    pub(crate) marks: Vec<Mark>,
    pub(crate) acknowledged: Picture,
    /// None: the step is no external fault.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) external: Option<Witnessed>,
}

/// What the drill's own client has done and was told.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Probed {
    pub(crate) journal: String,
    pub(crate) sent: u64,
    pub(crate) acknowledged: u64,
    pub(crate) refused: u64,
    /// Neither acknowledged nor refused in time.
    pub(crate) unknown: u64,
    /// Acknowledged, and not in the journal.
    pub(crate) missing: u64,
    /// The last error; empty: there was none.
    pub(crate) last_error: String,
}

/// Something that happened in a step.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Mark {
    /// Since the step's beginning.
    pub(crate) at_ms: f64,
    pub(crate) what: String,
    /// What a node has said about it; empty: nothing.
    pub(crate) who: String,
}

/// The number of acknowledgements in equal parts of a time.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Picture {
    /// Since the step's beginning.
    pub(crate) from_ms: f64,
    pub(crate) part_ms: f64,
    pub(crate) counts: Vec<u32>,
}

impl Picture {
    /// An empty picture from shortly before a step until shortly after its last mark.
    #[expect(clippy::cast_precision_loss, reason = "a small constant")]
    pub(crate) fn around(last_mark_ms: f64) -> Self {
        let part_ms = (last_mark_ms.max(0.0) + 2.0 * MARGIN_MS) / PICTURE_PARTS as f64;
        Self { from_ms: -MARGIN_MS, part_ms, counts: vec![0; PICTURE_PARTS] }
    }

    /// Counts an acknowledgement, if the picture shows its time.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the cast saturates")]
    pub(crate) fn count(&mut self, at_ms: f64) {
        let part = (at_ms - self.from_ms) / self.part_ms;
        if part >= 0.0
            && let Some(count) = self.counts.get_mut(part as usize)
        {
            *count += 1;
        }
    }
}

/// The time from one moment to another, which may be earlier, in milliseconds.
pub(crate) fn ms_between(from: Instant, to: Instant) -> f64 {
    let ms = |from: Instant, to: Instant| to.saturating_duration_since(from).as_secs_f64() * 1e3;
    // A tenth of a microsecond is more than the clocks are worth.
    ((ms(from, to) - ms(to, from)) * 1e3).round() / 1e3
}

pub(crate) fn rfc3339(at: OffsetDateTime) -> String {
    at.format(&Rfc3339).unwrap_or_default()
}

/// A drill's name and time, and a random part, because two drills may begin in the same second.
pub(crate) fn id_of(name: &str, begun: OffsetDateTime) -> String {
    let time = begun.format(format_description!("[year][month][day]T[hour][minute][second]Z"));
    format!("{name}-{}-{:04x}", time.unwrap_or_default(), rand::random::<u16>())
}

impl Report {
    /// A report without any step yet.
    ///
    /// # Errors
    /// No node answers.
    pub(crate) async fn begin(
        client: &Client,
        drill: &Drill,
        checks: &[Check],
        begun: OffsetDateTime,
    ) -> Result<Self, Failure> {
        let views = views::gather(client).await?;
        let known = views.iter().filter_map(|view| view.status.as_ref().ok());
        let cluster_id = known.map(|status| status.cluster_id.clone()).find(|id| !id.is_empty());
        Ok(Self {
            format: FORMAT,
            id: id_of(&drill.name, begun),
            drill: drill.name.clone(),
            mode: drill.mode,
            cluster_id: cluster_id.unwrap_or_default(),
            version: env!("CARGO_PKG_VERSION").into(),
            begun: rfc3339(begun),
            ended: String::new(),
            targets: drill.targets,
            checks: checks.iter().map(Check::to_value).collect(),
            steps: Vec::new(),
            probed: None,
            takeover: None,
            rto_ms: None,
            aborted: String::new(),
            verdict: String::new(),
        })
    }

    /// The day on which the drill began, YYYY-MM-DD.
    pub(crate) fn business_date(&self) -> String {
        self.begun.chars().take("YYYY-MM-DD".len()).collect()
    }

    /// Judges the drill.
    pub(crate) fn conclude(&mut self, drill: &Drill, is_fit: bool) {
        self.ended = rfc3339(OffsetDateTime::now_utc());
        self.rto_ms = self.steps.iter().filter_map(|step| step.rto_ms).reduce(f64::max);
        self.verdict = self.judge(drill, is_fit);
    }

    fn judge(&self, drill: &Drill, is_fit: bool) -> String {
        if !is_fit {
            return "refused: a check has failed".into();
        }
        if self.mode == Mode::Observe {
            return OBSERVED.into();
        }
        if let Some((_, failed)) = self.externals().find(|(_, seen)| !seen.failure.is_empty()) {
            return format!("failed: {}", failed.failure);
        }
        if !self.aborted.is_empty() {
            return format!("aborted: {}", self.aborted);
        }
        // Nobody knows then since when clients have waited.
        if self.externals().any(|(_, seen)| seen.latency.before.is_none()) {
            return "failed: the fault began before the drill had measured anything".into();
        }
        if let Some(why) = self.takeover.as_ref().and_then(|takeover| takeover.loss?.broken_promise()) {
            return format!("failed: {why}");
        }
        let Targets { rto, rpo } = drill.targets;
        let missing = self.probed.as_ref().map_or(0, |probed| probed.missing);
        let unserved = self.steps.iter().find(|step| step.rto_ms.is_none());
        match self.rto_ms {
            _ if missing > rpo => {
                format!("failed: {missing} acknowledged entries are missing, at most {rpo} may be")
            }
            _ if unserved.is_some() => "failed: clients were not served after a step".into(),
            Some(took_ms) if took_ms > rto.0.as_secs_f64() * 1e3 => {
                format!("failed: clients waited for {took_ms:.0} ms, the target is {rto}")
            }
            _ => PASSED.into(),
        }
    }

    /// The steps whose faults people were to cause.
    pub(crate) fn externals(&self) -> impl Iterator<Item = (&StepReport, &Witnessed)> {
        self.steps.iter().filter_map(|step| Some((step, step.external.as_ref()?)))
    }

    /// Whether the drill has done what it was to do.
    pub(crate) fn passed(&self) -> bool {
        self.verdict == PASSED || self.verdict == OBSERVED
    }

    /// The bytes of the file.
    ///
    /// # Errors
    /// It cannot be written as JSON.
    pub(crate) fn to_json(&self) -> Result<Vec<u8>, Failure> {
        serde_json::to_vec_pretty(self).map_err(|error| Failure::failed(error.to_string()))
    }

    /// Reads a file.
    ///
    /// # Errors
    /// It is no report of this version.
    pub(crate) fn from_json(bytes: &[u8]) -> Result<Self, String> {
        let report: Self = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
        if report.format == FORMAT { Ok(report) } else { Err(format!("it has format {}", report.format)) }
    }

    /// The steps and the verdict, for a terminal.
    pub(crate) fn describe(&self) -> String {
        let columns = [Column::Text("step"), Column::Number("longest wait of a client")];
        let row = |step: &StepReport| {
            let waited = step.rto_ms.map_or("not served".into(), |ms| format!("{ms:.0} ms"));
            vec![step.what.clone(), waited]
        };
        let mut text = String::new();
        if !self.steps.is_empty() {
            text = table(&columns, &self.steps.iter().map(row).collect::<Vec<_>>()) + "\n";
        }
        for (step, seen) in self.externals() {
            text += &format!("\n{}\n{IS_EXTERNAL}\n{}\n", printable(&step.what), seen.describe());
        }
        if let Some(takeover) = &self.takeover {
            text += &(takeover.statement() + "\n");
        }
        if let Some(probed) = &self.probed {
            let Probed { sent, acknowledged, refused, unknown, missing, .. } = probed;
            text += &format!(
                "{sent} appends: {acknowledged} acknowledged, {refused} refused, {unknown} unknown; {missing} acknowledged ones are missing\n"
            );
        }
        text + &format!("drill {}: {}", self.id, self.verdict)
    }
}

/// What the cluster keeps of a report.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Summary {
    pub(crate) drill: String,
    pub(crate) verdict: String,
    pub(crate) rto_ms: Option<f64>,
    pub(crate) missing: Option<u64>,
    /// Of the file, in hexadecimal.
    pub(crate) report_sha256: String,
}

impl Summary {
    /// Summarises a report that was written as `json`.
    pub(crate) fn of(report: &Report, json: &[u8]) -> Self {
        Self {
            drill: report.id.clone(),
            verdict: report.verdict.clone(),
            rto_ms: report.rto_ms,
            missing: report.probed.as_ref().map(|probed| probed.missing),
            report_sha256: hex(&sha256(json)),
        }
    }

    /// The request that records it.
    ///
    /// # Errors
    /// It cannot be written as JSON.
    pub(crate) fn to_request(&self, begun: OffsetDateTime) -> Result<v1::RecordDrillRequest, Failure> {
        let summary = serde_json::to_vec(self).map_err(|error| Failure::failed(error.to_string()))?;
        let business_date = Date::to_string(&begun.date());
        Ok(v1::RecordDrillRequest { drill: self.drill.clone(), business_date, summary: summary.into() })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::external::{Latency, Loss};
    use super::*;

    fn report(rto_ms: Option<f64>, missing: u64) -> (Drill, Report) {
        let drill: Drill =
            "name = \"n\"\nmode = \"live\"\ntargets = { rto = \"2s\" }\nsteps = [{ do = \"wait\", for = \"1s\" }]"
                .parse()
                .unwrap();
        let step = StepReport {
            what: "wait".into(),
            from_ms: 0.0,
            lasts_ms: 1.0,
            rto_ms,
            gap_ms: None,
            marks: Vec::new(),
            acknowledged: Picture::around(0.0),
            external: None,
        };
        let report = Report {
            format: FORMAT,
            id: "n-20261222T000000Z".into(),
            drill: "n".into(),
            mode: Mode::Live,
            cluster_id: "c".into(),
            version: "0".into(),
            begun: "2026-12-22T00:00:00Z".into(),
            ended: String::new(),
            targets: drill.targets,
            checks: Vec::new(),
            steps: vec![step],
            probed: Some(Probed { missing, ..Probed::default() }),
            takeover: None,
            rto_ms: None,
            aborted: String::new(),
            verdict: String::new(),
        };
        (drill, report)
    }

    #[test]
    fn the_verdict_names_what_was_missed() {
        let verdict = |rto_ms, missing, aborted: &str, is_fit| {
            let (drill, mut report) = report(rto_ms, missing);
            report.aborted = aborted.into();
            report.conclude(&drill, is_fit);
            report.verdict
        };
        assert_eq!(verdict(Some(900.0), 0, "", true), "passed");
        assert_eq!(
            verdict(Some(2_100.0), 0, "", true),
            "failed: clients waited for 2100 ms, the target is 2s"
        );
        assert_eq!(verdict(None, 0, "", true), "failed: clients were not served after a step");
        assert!(verdict(Some(1.0), 1, "", true).starts_with("failed: 1 acknowledged"));
        assert_eq!(
            verdict(Some(1.0), 0, "a blocked time has begun", true),
            "aborted: a blocked time has begun"
        );
        assert!(verdict(Some(1.0), 0, "", false).starts_with("refused"));
    }

    #[test]
    fn an_external_fault_has_to_be_measured_and_a_takeover_to_keep_its_promises() {
        let verdict = |failure: &str, samples: &[f64], loss: Loss| {
            let (mut drill, mut report) = report(Some(900.0), loss.city_missing);
            let mut seen = Witnessed { failure: failure.into(), ..Witnessed::default() };
            seen.latency.before = Latency::of(samples.to_vec());
            (drill.targets.rpo, report.steps[0].external) = (5, Some(seen));
            report.takeover = Some(TakenOver { epoch: 2, loss: Some(loss), certificate: vec!["<b>".into()] });
            report.conclude(&drill, true);
            assert_eq!(Report::from_json(&report.to_json().unwrap()).unwrap(), report);
            let page = super::super::page::of(&report);
            assert!(page.contains(IS_EXTERNAL) && page.contains("&lt;b&gt;") && !page.contains("<b>"));
            report.verdict
        };
        let none = Loss::default();
        for (failure, samples, loss, expected) in [
            ("", &[1.0][..], Loss { city_missing: 5, ..none }, "passed"),
            ("", &[1.0], Loss { city_missing: 6, ..none }, "failed: 6 acknowledged"),
            ("", &[1.0], Loss { geo_missing: 1, ..none }, "failed: 1 entry is missing of class geo"),
            ("", &[1.0], Loss { later_missing: 2, ..none }, "failed: 2 entries are missing of those"),
            ("", &[], none, "failed: the fault began before"),
            ("zone <b> stayed", &[1.0], none, "failed: zone <b> stayed"),
        ] {
            let said = verdict(failure, samples, loss);
            assert!(said.starts_with(expected), "{said}");
        }
    }

    /// The digest is that of the entry which the same release has written into `_drills`.
    #[test]
    fn a_report_of_d48d819_keeps_its_summary_and_its_form() {
        let json = include_bytes!("d48d819.json");
        let report = Report::from_json(json).unwrap();
        assert_eq!(
            Summary::of(&report, json).report_sha256,
            "eb9124a73c9845af5b80cd4a4aa568bcdb5a19ebf5a5d60622e4d661792e739c"
        );
        assert_eq!(report.to_json().unwrap(), json, "that release refuses a report with any other field");
    }

    #[test]
    fn a_changed_report_has_another_summary() {
        let (drill, mut report) = report(Some(900.0), 0);
        report.conclude(&drill, true);
        let json = report.to_json().unwrap();
        assert_eq!(Report::from_json(&json).unwrap(), report);
        let tampered = String::from_utf8(json.clone()).unwrap().replace("900.0", "90.0");
        let read = Report::from_json(tampered.as_bytes()).unwrap();
        assert_ne!(Summary::of(&report, &json), Summary::of(&read, tampered.as_bytes()));
        assert_eq!(report.business_date(), "2026-12-22");
    }

    #[test]
    fn a_picture_counts_from_shortly_before_the_step_to_shortly_after_its_last_mark() {
        let mut picture = Picture::around(1_000.0);
        [-501.0, -500.0, -491.0, 1_499.0, 1_501.0].into_iter().for_each(|at_ms| picture.count(at_ms));
        assert_eq!((picture.counts[0], picture.counts[PICTURE_PARTS - 1]), (2, 1));
        let begun = Instant::now();
        assert!((ms_between(begun + Duration::from_millis(5), begun) + 5.0).abs() < 1e-9);
    }
}
