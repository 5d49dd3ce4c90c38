//! A step of a recovery, as people read it and as programs do.
//!
//! Invariant: a printed command can be pasted into a shell, whatever text its arguments hold.

use std::path::Path;

use serde_json::{Value, json};
use tercet_base::input;
use tercet_ledger::access::Counts;
use tercet_ledger::approval::Asked;

use crate::common::shell::certs_flag;
pub(super) use crate::common::shell::word;

/// Where a recovery stands, and the steps that end this stage.
#[derive(Debug)]
pub(super) struct Stage {
    pub(super) name: &'static str,
    pub(super) summary: String,
    pub(super) steps: Vec<Step>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Step {
    /// "run" or "sign" for a command; "stop", "start", "join", "copy" or "restore" for what depends on the installation.
    pub(super) action: &'static str,
    pub(super) why: String,
    pub(super) command: String,
    /// The node on whose machine it is done.
    pub(super) node: Option<String>,
    /// Whether a person has to decide first.
    pub(super) is_decision: bool,
    /// Whether `tercet recovery run` takes it: it is a command of `tercet` that needs no judgement, and no step before it.
    pub(super) is_routine: bool,
    /// What to do instead. The first one's `why` says when.
    pub(super) otherwise: Vec<Step>,
}

impl Step {
    pub(super) fn run(why: impl Into<String>, command: impl Into<String>) -> Self {
        Self { action: "run", why: why.into(), command: command.into(), ..Self::default() }
    }

    pub(super) fn on(self, node: &str, action: &'static str) -> Self {
        Self { node: Some(node.to_owned()), action, ..self }
    }

    pub(super) fn decision(self) -> Self {
        Self { is_decision: true, ..self }
    }

    pub(super) fn routine(self) -> Self {
        Self { is_routine: true, ..self }
    }

    pub(super) fn or(self, otherwise: Vec<Self>) -> Self {
        Self { otherwise, ..self }
    }

    pub(super) fn to_json(&self) -> Value {
        json!({
            "action": self.action, "why": self.why, "command": self.command, "node": self.node, "decision": self.is_decision,
            "otherwise": self.otherwise.iter().map(Self::to_json).collect::<Vec<_>>(),
        })
    }

    /// Everything but the command itself is a comment, and so are the alternatives.
    pub(super) fn to_lines(&self) -> Vec<String> {
        let comment = |step: &Self| {
            let place = step.node.as_ref().map_or_else(String::new, |node| format!("On {node}: "));
            format!("{}{place}{}", if step.is_decision { "DECIDE. " } else { "" }, step.why)
        };
        let others = self
            .otherwise
            .iter()
            .flat_map(|other| [format!("  #   {}", comment(other)), format!("  #     {}", other.command)]);
        [format!("  # {}", comment(self)), format!("  {}", self.command)].into_iter().chain(others).collect()
    }
}

/// What the printed commands need in order to reach the cluster and be accepted.
#[derive(Debug, Default)]
pub(super) struct Shell {
    pub(super) endpoint: String,
    certs: String,
    /// None: nothing needs an approval.
    pub(super) approvals: Option<Counts>,
}

/// How far an approval is, by the files in the working directory.
pub(super) enum Approval {
    /// The request's file, and the flags that hand it in. Both are empty if none is needed.
    Given { file: String, flags: String },
    /// The request's file, and the steps that obtain it.
    Missing { file: String, steps: Vec<Step> },
}

impl Shell {
    pub(super) fn new(endpoint: String, certs: Option<&Path>) -> Self {
        Self { endpoint, certs: certs_flag(certs), approvals: None }
    }

    pub(super) fn tercet(&self, arguments: &str) -> String {
        format!("tercet {arguments} --endpoint {}{}", word(&self.endpoint), self.certs)
    }

    /// `ask` is the step that writes the request, once it has `--ask` and a file whose name begins with `stem`.
    pub(super) fn approval(&self, needed: fn(&Counts) -> usize, stem: &str, ask: Step) -> Approval {
        let needed = self.approvals.as_ref().map_or(0, needed);
        if needed == 0 {
            return Approval::Given { file: String::new(), flags: String::new() };
        }
        let is_valid = |text: &str| {
            Asked::parse(text)
                .and_then(|asked| asked.expires_us())
                .is_ok_and(|end| end > tercet_program::clock::now_us())
        };
        let mut names =
            std::iter::once(stem.to_owned()).chain((2_u32..).map(|number| format!("{stem}-{number}")));
        let file = names
            .find(|name| !input::read_text(name.as_ref(), input::SMALL).is_ok_and(|text| !is_valid(&text)))
            .unwrap_or_default();
        let is_asked = Path::new(&file).exists();
        let names = std::fs::read_dir(".")
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.file_name().to_string_lossy().into_owned());
        let mut signatures: Vec<_> = names
            .filter(|name| is_asked && name.starts_with(&format!("{file}.")) && name.ends_with(".sig"))
            .collect();
        signatures.sort();
        if signatures.len() >= needed {
            let signatures: String = signatures.iter().map(|name| format!(" --sig {}", word(name))).collect();
            return Approval::Given { flags: format!(" --approved {}{signatures}", word(&file)), file };
        }
        let ask = Step { command: format!("{} --ask {}", ask.command, word(&file)), ..ask };
        let sign = (signatures.len()..needed).map(|done| {
            let why = format!(
                "Another operator approves it, with their own certificate ({} of {needed}).",
                done + 1
            );
            Step { action: "sign", ..Step::run(why, format!("tercet approval sign {}", word(&file))) }
        });
        let steps = (!is_asked).then_some(ask).into_iter().chain(sign).collect();
        Approval::Missing { file, steps }
    }

    /// A step that others may have to approve, or else the steps that come before it. An empty `reason`: its command has one.
    pub(super) fn approved(
        &self,
        needed: fn(&Counts) -> usize,
        stem: &str,
        reason: &str,
        step: Step,
    ) -> Vec<Step> {
        let reason = if reason.is_empty() { String::new() } else { format!(" --reason {}", word(reason)) };
        let ask = Step {
            why: format!("{} First ask for approval.", step.why),
            command: format!("{}{reason}", step.command),
            ..step.clone()
        };
        match self.approval(needed, stem, ask) {
            Approval::Given { flags, .. } => {
                vec![Step { command: format!("{}{flags}", step.command), ..step }]
            }
            Approval::Missing { steps, .. } => steps,
        }
    }
}
