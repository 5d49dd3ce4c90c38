//! The arguments of the verbs that other people have to approve.
//!
//! Invariant: with `--ask` nothing is done.

use crate::common::connect::{EndpointArgs, present_epoch};
use crate::common::exit::Failure;
use crate::common::output::{even_unread, hex, notice};
use clap::Args;
use jiff::Timestamp;
use prost::Message;
use std::path::{Path, PathBuf};
use tercet_base::durable::{Access, NewFile};
use tercet_base::input;
use tercet_ledger::approval::{Asked, Call, DONE, LASTS};
use tercet_proto::client::{Client, ClientError};
use tercet_proto::json;
use tercet_proto::tls::{Subject, Who, certificates_of};
use tercet_proto::v1;

pub(crate) const SIGNATURE: &str = "tercet.v1.Signature";

/// Arguments of the verbs that may need an approval.
#[derive(Debug, Clone, Args)]
pub(crate) struct ApprovalArgs {
    /// Does nothing, but writes into FILE what would be done, for others to approve
    #[arg(long, value_name = "FILE", requires = "reason")]
    ask: Option<PathBuf>,
    /// With --ask: why it has to be done
    #[arg(long, value_name = "TEXT", requires = "ask")]
    reason: Option<String>,
    /// The file that --ask has written
    #[arg(long, value_name = "FILE", conflicts_with = "ask")]
    approved: Option<PathBuf>,
    /// A signature by `tercet approval sign`; may be given several times
    #[arg(long = "sig", value_name = "FILE", requires = "approved")]
    signatures: Vec<PathBuf>,
}

/// Describes a call of the Admin service.
///
/// # Errors
/// There is no such method.
pub(crate) fn call<M: Message>(method: &str, request: &M) -> Result<Call, Failure> {
    Call::of(method, &request.encode_to_vec()).map_err(|error| Failure::failed(error.to_string()))
}

/// Makes a call for each group, and shows each result. Those that were made before with the same approval are passed over, because the command may
/// be repeated after a later group had refused. If that is so for all of them, returns the last refusal.
///
/// # Errors
/// What the cluster refused, or why it cannot be reached. The groups before that are changed.
pub(crate) async fn in_each_group<T>(
    calls: impl IntoIterator<Item = (u32, impl Future<Output = Result<T, ClientError>>)>,
    mut show: impl FnMut(u32, T) -> Result<(), Failure>,
) -> Result<Option<Failure>, Failure> {
    let mut done_before = None;
    let mut has_changed = false;
    for (group, call) in calls {
        match call.await {
            Err(ClientError::Refused(refusal)) if refusal.metadata.contains_key(DONE) => {
                notice(&format!("tercet: group {group}: {}", refusal.message));
                done_before = Some(ClientError::Refused(refusal).into());
            }
            changed => {
                even_unread(show(group, changed?))?;
                has_changed = true;
            }
        }
    }
    Ok(done_before.filter(|_| !has_changed))
}

impl ApprovalArgs {
    pub(crate) fn reason(&self) -> Option<&str> {
        self.reason.as_deref()
    }

    /// Returns the client that may make these calls. None: they were written down, and nothing more is to be done.
    ///
    /// # Errors
    /// A file cannot be read or written, or the approval is not enough.
    pub(crate) async fn client(
        &self,
        endpoint: &EndpointArgs,
        client: Client,
        calls: Vec<Call>,
    ) -> Result<Option<Client>, Failure> {
        if self.asks(endpoint, &client, calls).await? {
            return Ok(None);
        }
        match self.given()? {
            Some((approval, asked)) => Ok(Some(client.approved(approval, &asked.nonce).await?)),
            None => Ok(Some(client)),
        }
    }

    /// Writes the calls down if that is what is wanted.
    ///
    /// # Errors
    /// The file exists or cannot be written, or nobody says who asks.
    pub(crate) async fn asks(
        &self,
        endpoint: &EndpointArgs,
        client: &Client,
        calls: Vec<Call>,
    ) -> Result<bool, Failure> {
        let Some(path) = &self.ask else { return Ok(false) };
        let dir = endpoint.certs().ok_or_else(|| {
            Failure::input("--ask: without certificates nobody knows who asks, and nothing needs an approval")
        })?;
        // The survivors judge a takeover by the epoch of their logs, even if they are fenced.
        let is_takeover = calls.iter().any(|call| call.call == "Takeover");
        let (cluster, epoch) =
            if is_takeover { endpoint.epoch_of_one(client).await? } else { present_epoch(client).await? };
        let asked = Asked {
            calls,
            cluster,
            epoch,
            requester: who_in(dir)?.to_string(),
            reason: self.reason.clone().unwrap_or_default(),
            expires: format!("{:.0}", Timestamp::now() + LASTS),
            nonce: hex(&rand::random::<[u8; 16]>()),
        };
        let text =
            serde_json::to_string_pretty(&asked).map_err(|error| Failure::failed(error.to_string()))?;
        Asked::parse(&text).map_err(Failure::input)?;
        let fault = |error: std::io::Error| Failure::input(format!("--ask: {}: {error}", path.display()));
        NewFile::new(path, Access::Ordinary)
            .never_replacing()
            .put((text + "\n").as_bytes())
            .map_err(fault)?;
        notice(&format!(
            "tercet: nothing was done; {} is valid until {}: have it signed with `tercet approval sign`",
            path.display(),
            asked.expires
        ));
        Ok(true)
    }

    /// The approval that was given with the command, and what was asked.
    ///
    /// # Errors
    /// A file cannot be read.
    pub(crate) fn given(&self) -> Result<Option<(v1::Approval, Asked)>, Failure> {
        let Some(path) = &self.approved else { return Ok(None) };
        let text = read(path)?;
        let asked = Asked::parse(&text).map_err(|why| wrong(path, &why))?;
        let signature = |path: &PathBuf| {
            json::from_json::<v1::Signature>(&read(path)?, SIGNATURE).map_err(|error| wrong(path, &error))
        };
        let signatures = self.signatures.iter().map(signature).collect::<Result<_, Failure>>()?;
        Ok(Some((v1::Approval { asked: text, signatures }, asked)))
    }
}

pub(crate) fn wrong(path: &Path, why: &dyn std::fmt::Display) -> Failure {
    Failure::input(format!("{}: {why}", path.display()))
}

pub(crate) fn read(path: &Path) -> Result<String, Failure> {
    input::read_text(path, input::SMALL).map_err(|error| wrong(path, &error))
}

/// Whom the certificate in a directory is for.
///
/// # Errors
/// It cannot be read.
pub(crate) fn who_in(dir: &Path) -> Result<Who, Failure> {
    let certificates = certificates_of(dir).map_err(|error| Failure::input(error.to_string()))?;
    let subject = Subject::of(&certificates[0]).map_err(|why| wrong(dir, &why))?;
    Ok(subject.name.who)
}
