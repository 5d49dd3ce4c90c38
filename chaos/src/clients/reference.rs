//! The adapter of the Rust client, and faulty variants that show that the suite can fail.

use std::io::{BufRead, Write};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use futures::future::join_all;
use futures::{StreamExt, TryStreamExt};
use serde_json::{Value, json};
use tercet_proto::client::{Client, ClientError, ClientOptions, EntryStream};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::tls::Certs;
use tercet_proto::v1;
use tokio::task::JoinSet;

use super::protocol::{Command, Cursor, Reply, Settings, decode, encode};
use crate::workload::hash;

/// A mistake that writers of clients make.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Fault {
    /// After a lost answer, it sends the entries again under other keys
    ChangesKey,
    /// It reports an append that has run out of time as refused
    TimeoutIsRefusal,
    /// It starts a thread for each callback that finds no idle one
    UnboundedThreads,
    /// A read by time includes the end of its span
    IncludesUntil,
}

/// The threads for callbacks that block.
const CALLBACK_THREADS: usize = 32;

#[derive(Default)]
struct State {
    /// With the time limit of one attempt.
    client: Option<(Client, Duration)>,
    reader: Option<EntryStream>,
}

/// Answers the commands on standard input until that ends.
///
/// # Errors
/// A line is no command, or a reply cannot be written.
pub fn serve(fault: Option<Fault>) -> Result<()> {
    let threads = if fault == Some(Fault::UnboundedThreads) { 1 << 16 } else { CALLBACK_THREADS };
    let runtime =
        tokio::runtime::Builder::new_multi_thread().max_blocking_threads(threads).enable_all().build()?;
    let mut state = State::default();
    for line in std::io::stdin().lock().lines() {
        let command = serde_json::from_str(&line?).context("reading a command")?;
        let reply = runtime.block_on(state.carry_out(command, fault)).unwrap_or_else(failed);
        writeln!(std::io::stdout().lock(), "{}", serde_json::to_string(&reply)?)?;
    }
    Ok(())
}

fn failed(error: anyhow::Error) -> Reply {
    let message = format!("{error:#}");
    match error.downcast::<ClientError>() {
        Ok(ClientError::Refused(Refusal { reason, field, metadata, .. })) => {
            Reply::Refused { reason: reason.to_string(), field, metadata }
        }
        Ok(ClientError::Unreachable { .. }) => Reply::Unreachable { message },
        Ok(ClientError::Unknown { .. } | ClientError::Unexpected { .. }) => Reply::Unknown { message },
        Ok(ClientError::InvalidEndpoint { .. }) | Err(_) => Reply::Invalid { message },
    }
}

impl State {
    async fn carry_out(&mut self, command: Command, fault: Option<Fault>) -> Result<Reply> {
        let connected = self.client.clone().context("there is no client");
        match command {
            Command::Connect(settings) => {
                *self = Self::default();
                self.client = Some((connect(&settings)?, Duration::from_millis(settings.attempt_timeout_ms)));
                Ok(Reply::Ok { response: json!({ "ops": ["read_by_time"] }) })
            }
            Command::Call { method, request } => {
                let (client, attempt_timeout) = connected?;
                let response = match fault.filter(|_| method == "Append") {
                    None => Box::pin(call(&client, &method, &request)).await?,
                    Some(fault) => {
                        let appending =
                            fault.append(&client, decode(&request, "AppendRequest")?, attempt_timeout);
                        encode(&appending.await?, "AppendResponse")?
                    }
                };
                Ok(Reply::Ok { response })
            }
            Command::Appends { requests, callback_ms } => {
                let (client, _) = &connected?;
                let calls = requests.iter().map(|request| async move {
                    let result = Box::pin(call(client, "Append", request)).await;
                    if let Some(pause) = callback_ms.map(Duration::from_millis) {
                        tokio::task::spawn_blocking(move || std::thread::sleep(pause)).await?;
                    }
                    result
                });
                let reply =
                    |result: Result<Value>| result.map_or_else(failed, |response| Reply::Ok { response });
                let replies: Vec<Reply> = join_all(calls).await.into_iter().map(reply).collect();
                Ok(Reply::Ok { response: json!({ "replies": replies }) })
            }
            Command::Open { method, request } => {
                self.reader = Some(match method.as_str() {
                    "Read" => connected?.0.read(decode(&request, "ReadRequest")?),
                    "Tail" => connected?.0.tail(decode(&request, "TailRequest")?),
                    _ => bail!("{method} is no reader"),
                });
                Ok(Reply::DONE)
            }
            Command::Next => {
                let next = self.reader.as_mut().context("there is no reader")?.next().await;
                let Some(entry) = next.transpose()? else { return Ok(Reply::End) };
                let cursor = Cursor { seq: entry.seq, chain_hash: hash(&entry.chain_hash) };
                Ok(Reply::Entry { entry: encode(&entry, "StoredEntry")?, cursor })
            }
            Command::ReadByTime { request, newest_first } => {
                let (client, _) = connected?;
                let mut span: v1::GetRangeRequest = decode(&request, "GetRangeRequest")?;
                if fault == Some(Fault::IncludesUntil) {
                    span.until_us = span.until_us.map(|at_us| at_us.saturating_add(1));
                }
                let found = Box::pin(client.read_by_time(&span, newest_first)).await?;
                let entries: Vec<v1::StoredEntry> = found.try_collect().await?;
                let read = v1::ReadResponse { entries, ..Default::default() };
                Ok(Reply::Ok { response: encode(&read, "ReadResponse")? })
            }
            Command::Load { request, callers, duration_ms } => {
                let end = Instant::now() + Duration::from_millis(duration_ms);
                let requests = load(&connected?.0, &decode(&request, "AppendRequest")?, callers, end).await?;
                Ok(Reply::Ok { response: json!({ "requests": requests }) })
            }
        }
    }
}

fn connect(settings: &Settings) -> Result<Client> {
    let options = ClientOptions {
        deadline: Duration::from_millis(settings.deadline_ms),
        attempt_timeout: Duration::from_millis(settings.attempt_timeout_ms),
        address_map: settings.nodes.iter().map(|node| (node.id, node.endpoint.clone())).collect(),
        certs: settings.certs.as_deref().map(Certs::open).transpose()?,
        ..ClientOptions::default()
    };
    Ok(Client::connect(settings.nodes.iter().map(|node| node.endpoint.clone()).collect(), options)?)
}

/// Makes a call. Request and answer are in protobuf JSON.
pub(super) async fn call(client: &Client, method: &str, request: &Value) -> Result<Value> {
    let name = &format!("{method}Request");
    match method {
        "CreateJournal" => encode(&client.create_journal(decode(request, name)?).await?, "Journal"),
        "GetJournal" => {
            let request: v1::GetJournalRequest = decode(request, name)?;
            encode(&client.get_journal(&request.name, request.consistency()).await?, "Journal")
        }
        "Append" => encode(&client.append(decode(request, name)?).await?, "AppendResponse"),
        "GetEntry" => encode(&client.get_entry(decode(request, name)?).await?, "StoredEntry"),
        "GetRange" => encode(&client.get_range(&decode(request, name)?).await?, "GetRangeResponse"),
        "GetBalances" => encode(&client.balances_page(decode(request, name)?).await?, "GetBalancesResponse"),
        "GetPositions" => {
            let request: v1::GetPositionsRequest = decode(request, name)?;
            let (session, positions) = client.positions(&request.journal, request.session).await?;
            let whole = v1::GetPositionsResponse { session: Some(session), positions, ..Default::default() };
            encode(&whole, "GetPositionsResponse")
        }
        "GetStatement" => {
            let statement = client.statement(&decode(request, name)?, &|_| {}).await?;
            let (period, lines, closing) = (Some(statement.period), statement.lines, statement.balances);
            let whole = v1::GetStatementResponse { period, lines, closing, ..Default::default() };
            encode(&whole, "GetStatementResponse")
        }
        "FindEntries" => {
            let request: v1::FindEntriesRequest = decode(request, name)?;
            let found = client.find_entries(&request, &|_| {}).await?;
            let (period, follow_holds) = (Some(found.period), request.follow_holds);
            let whole = v1::FindEntriesResponse { period, entries: found.entries, follow_holds };
            encode(&whole, "FindEntriesResponse")
        }
        _ => bail!("{method} is no method of the suite"),
    }
}

/// Returns how many requests were acknowledged.
async fn load(client: &Client, template: &v1::AppendRequest, callers: u32, end: Instant) -> Result<u64> {
    let mut running = JoinSet::new();
    for caller in 0..callers {
        let (client, template) = (client.clone(), template.clone());
        running.spawn(async move {
            let mut count = 0;
            while Instant::now() < end {
                let mut request = template.clone();
                for entry in &mut request.entries {
                    entry.key = format!("{}-{caller}-{count}", entry.key);
                }
                client.append(request).await?;
                count += 1;
            }
            Ok::<u64, ClientError>(count)
        });
    }
    Ok(running.join_all().await.into_iter().sum::<Result<u64, _>>()?)
}

impl Fault {
    async fn append(
        self,
        client: &Client,
        request: v1::AppendRequest,
        attempt_timeout: Duration,
    ) -> Result<v1::AppendResponse, ClientError> {
        match self {
            Self::UnboundedThreads | Self::IncludesUntil => client.append(request).await,
            Self::TimeoutIsRefusal => client.append(request).await.map_err(|error| match error {
                ClientError::Unknown { message, .. } => {
                    ClientError::Refused(Refusal::new(Reason::DeadlineExceeded, "", message))
                }
                error => error,
            }),
            Self::ChangesKey => match client.append_once(&request, attempt_timeout).await {
                Err(ClientError::Unknown { .. }) => {
                    let mut again = request.clone();
                    for entry in &mut again.entries {
                        entry.key.push_str("-again");
                    }
                    let mut response = client.append(again).await?;
                    for (receipt, entry) in response.receipts.iter_mut().zip(request.entries) {
                        receipt.key = entry.key;
                    }
                    Ok(response)
                }
                Err(_) => client.append(request).await,
                acknowledged => acknowledged,
            },
        }
    }
}
