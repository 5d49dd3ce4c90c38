//! `tercet approval`, and the arguments of the verbs that other people have to approve.
//!
//! ```text
//! tercet member remove b2 --ask remove-b2 --reason "..."      writes what it would do into the file remove-b2
//! tercet approval sign remove-b2                              another person, with their own certificate: remove-b2.wang.fang.sig
//! tercet member remove b2 --approved remove-b2 --sig remove-b2.wang.fang.sig
//! ```
//!
//! Invariants: with `--ask` nothing is done; who signs sees the whole file first.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use clap::{Args, Subcommand};
use prost::Message;
use tercet_proto::client::{Client, ClientError};
use tercet_proto::json;
use tercet_proto::tls::{Subject, Who, certificates_of, expiry_of, is_signed_by, now_s, sign};
use tercet_proto::v1;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::connect::{EndpointArgs, present_epoch};
use super::exit::Failure;
use super::output::{even_unread, hex, notice, print};
use tercet_ledger::approval::{Asked, Call, DONE, LASTS};

const SIGNATURE: &str = "tercet.v1.Signature";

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
        let expires = (OffsetDateTime::now_utc() + LASTS).replace_nanosecond(0);
        let expires = expires.ok().and_then(|expires| expires.format(&Rfc3339).ok());
        let asked = Asked {
            calls,
            cluster,
            epoch,
            requester: who_in(dir)?.to_string(),
            reason: self.reason.clone().unwrap_or_default(),
            expires: expires.ok_or_else(|| Failure::failed("this machine's clock shows no date"))?,
            nonce: hex(&rand::random::<[u8; 16]>()),
        };
        let text =
            serde_json::to_string_pretty(&asked).map_err(|error| Failure::failed(error.to_string()))?;
        Asked::parse(&text).map_err(Failure::input)?;
        let fault = |error: std::io::Error| Failure::input(format!("--ask: {}: {error}", path.display()));
        let mut file = OpenOptions::new().write(true).create_new(true).open(path).map_err(fault)?;
        writeln!(file, "{text}").map_err(fault)?;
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

fn wrong(path: &Path, why: &dyn std::fmt::Display) -> Failure {
    Failure::input(format!("{}: {why}", path.display()))
}

fn read(path: &Path) -> Result<String, Failure> {
    std::fs::read_to_string(path).map_err(|error| wrong(path, &error))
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

/// `tercet approval VERB`.
#[derive(Debug, Subcommand)]
pub(crate) enum ApprovalCommand {
    /// Signs what somebody else has asked for with --ask
    Sign(SignArgs),
}

/// Arguments of `tercet approval sign`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet approval sign remove-b2
  tercet approval sign remove-b2 --signer 'openssl dgst -sha256 -sign /mnt/token/key.pem'

Shows what the file asks for, and writes remove-b2.NAME.sig. Read it: your name will stand under all of it. The file itself must not be changed
any more. To see what a takeover would give up, run `tercet takeover --plan`: its hash has to be the file's planHash.")]
pub(crate) struct SignArgs {
    /// The file
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The directory with your certificate
    #[arg(long, env = "TERCET_CERTS", value_name = "DIR")]
    certs: PathBuf,
    /// Signs in place of the key in that directory: gets the file on standard input, and writes the signature
    #[arg(long, value_name = "COMMAND")]
    signer: Option<String>,
}

/// Signs a file.
///
/// # Errors
/// The file is no request for an approval, or the key cannot be used.
pub(crate) fn approval(command: &ApprovalCommand) -> Result<(), Failure> {
    let ApprovalCommand::Sign(args) = command;
    let text = read(&args.file)?;
    let asked = Asked::parse(&text).map_err(|why| wrong(&args.file, &why))?;
    let who = who_in(&args.certs)?;
    let Who::Human(name) = &who else {
        return Err(Failure::input(format!("{who} is no person: programs cannot approve anything")));
    };
    if asked.requester == who.to_string() {
        return Err(Failure::input(format!("{who} has asked for it: somebody else has to approve it")));
    }
    let certificates = certificates_of(&args.certs).map_err(|error| Failure::input(error.to_string()))?;
    let expiry = expiry_of(&certificates, &[], now_s()).map_err(|why| wrong(&args.certs, &why))?;
    if expiry.not_after_s <= now_s() {
        return Err(wrong(
            &args.certs,
            &format!("{} of {who} has expired: no node counts its signature", expiry.what),
        ));
    }
    notice(&format!("tercet: {who} approves until {}:", asked.expires));
    notice(text.trim_end());
    let signature = match &args.signer {
        Some(command) => by_command(command, text.as_bytes())?,
        None => sign(&args.certs, text.as_bytes()).map_err(|error| Failure::input(error.to_string()))?,
    };
    if !is_signed_by(&certificates[0], text.as_bytes(), &signature) {
        return Err(Failure::input(format!("the signature is not by the key of {who}'s certificate")));
    }
    let certificates = certificates.iter().map(|der| der.to_vec().into()).collect();
    let signature = v1::Signature { certificates, signature: signature.into() };
    let written = json::to_json(&signature, SIGNATURE).map_err(|error| Failure::failed(error.to_string()))?;
    let path = PathBuf::from(format!("{}.{name}.sig", args.file.display()));
    std::fs::write(&path, written + "\n").map_err(|error| wrong(&path, &error))?;
    print(&path.display().to_string())
}

fn by_command(command: &str, text: &[u8]) -> Result<Vec<u8>, Failure> {
    let fault = |why: String| Failure::input(format!("--signer: {why}"));
    let mut signer = Command::new("sh")
        .args(["-c", command])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .map_err(|error| fault(error.to_string()))?;
    if let Some(mut input) = signer.stdin.take() {
        // A signer that has failed already says so by its exit code.
        drop(input.write_all(text));
    }
    let done = signer.wait_with_output().map_err(|error| fault(error.to_string()))?;
    if done.status.success() { Ok(done.stdout) } else { Err(fault(done.status.to_string())) }
}
