//! Repeats attempts until a call ends.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use prost::Message;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use super::attempt::{self, Failure, Hint};
use super::backoff::Backoff;
use super::router::Prefer;
use super::{APPROVAL_METADATA, APPROVAL_USE_METADATA, Client, ClientError, EPOCH_METADATA};
use crate::limits::time_for;
use crate::reason::{Outcome, Reason};
use crate::refusal::Refusal;

/// How many times in a row a newly named leader is asked without a pause. Two nodes that each name the other must not cause a busy
/// loop.
const MAX_JUMPS: u32 = 3;
/// Time limit for getting the topology, which a node answers without asking others.
pub(super) const TOPOLOGY_LIMIT: Duration = Duration::from_secs(2);

/// The properties of a call.
#[derive(Debug, Clone, Copy)]
pub(super) struct Call<'a> {
    journal: Option<&'a str>,
    prefer: Prefer,
    writes: bool,
    streams: bool,
    /// Whether it is a call of the service `Ledger`, as each one that names a journal is.
    needs_level: bool,
}

impl<'a> Call<'a> {
    /// A call that may change something.
    pub(super) fn write(journal: Option<&'a str>) -> Self {
        Self { journal, prefer: Prefer::Leader, writes: true, streams: false, needs_level: journal.is_some() }
    }

    /// A call that changes nothing.
    pub(super) fn read(journal: Option<&'a str>, prefer: Prefer) -> Self {
        Self { journal, prefer, writes: false, streams: false, needs_level: journal.is_some() }
    }

    /// A call whose answer is a stream. The time limit of an attempt then applies only to the beginning of the stream.
    pub(super) fn streaming(self) -> Self {
        Self { streams: true, ..self }
    }

    /// A call of the service `Ledger` that names no existing journal.
    pub(super) fn of_ledger(self) -> Self {
        Self { needs_level: true, ..self }
    }

    /// The call for the next attempt. Any node can read a journal, and each has limits of its own, so a full leader is not insisted on.
    fn after(self, failure: &Failure) -> Self {
        let is_full = matches!(failure, Failure::Refused(refusal, _) if refusal.reason == Reason::Overloaded);
        if is_full && !self.writes && self.journal.is_some() {
            Self { prefer: Prefer::Any, ..self }
        } else {
            self
        }
    }
}

/// The results of a call's attempts so far.
#[derive(Debug, Default)]
struct Account {
    attempts: u32,
    /// Whether an attempt may have taken effect.
    lost: bool,
    /// The last refusal. It is more informative than the unreachability of other nodes.
    last_refusal: Option<Refusal>,
    last_text: String,
    /// Why the last attempt got no connection. The deadline may cut the next one short, which says less.
    unsent: Option<String>,
    /// The endpoints that speak TLS while this client does not, or the other way round, each with its error.
    mismatched: BTreeMap<String, String>,
}

impl Account {
    /// Records a failed attempt. Returns the error if the call ends with it.
    fn note(&mut self, endpoint: &str, failure: Failure, writes: bool) -> Option<ClientError> {
        self.last_text = format!("{endpoint}: {}", failure.text());
        let unsent = self.unsent.take();
        match failure {
            Failure::NotSent(_) => {
                self.unsent = Some(self.last_text.clone());
                None
            }
            Failure::Mismatch(_) => {
                self.mismatched.insert(endpoint.to_owned(), self.last_text.clone());
                None
            }
            Failure::Lost(_) => {
                self.lost |= writes;
                self.last_text.extend(unsent.map(|why| format!("; before that, {why}")));
                None
            }
            Failure::Unexpected(..) if writes => Some(self.unknown()),
            Failure::Unexpected(code, message) => {
                Some(ClientError::Unexpected { endpoint: endpoint.to_owned(), code, message })
            }
            Failure::Refused(refusal, _) => {
                if writes && refusal.reason.outcome() == Outcome::Unknown {
                    self.lost = true;
                }
                // A reader waits for a day file as long as that takes, and shows the progress.
                if attempt::may_change(refusal.reason) && (writes || refusal.reason != Reason::DayNotReady) {
                    self.last_refusal = Some(refusal);
                    return None;
                }
                if self.lost && !refusal.settles_earlier_attempts() {
                    return Some(self.unknown());
                }
                Some(ClientError::Refused(refusal))
            }
        }
    }

    fn unknown(&self) -> ClientError {
        ClientError::Unknown { message: self.last_text.clone(), attempts: self.attempts }
    }

    /// The error of a call that has run out of time.
    fn exhausted(self) -> ClientError {
        if self.lost {
            return self.unknown();
        }
        match self.last_refusal {
            Some(refusal) => ClientError::Refused(refusal),
            None => {
                let message = self.mismatched.into_values().next().unwrap_or(self.last_text);
                ClientError::Unreachable { message, attempts: self.attempts }
            }
        }
    }
}

/// The error of a call whose only attempt has failed.
pub(super) fn only_attempt(endpoint: &str, failure: Failure, writes: bool) -> ClientError {
    let mut account = Account { attempts: 1, ..Account::default() };
    account.note(endpoint, failure, writes).unwrap_or_else(|| account.exhausted())
}

impl Client {
    /// Makes attempts until one succeeds, one is refused for good, or the deadline has passed.
    pub(super) async fn run<Req, Resp, Fut>(
        &self,
        call: Call<'_>,
        request: Req,
        send: impl Fn(Channel, Request<Req>) -> Fut,
    ) -> Result<Resp, ClientError>
    where
        Req: Message + Clone,
        Fut: Future<Output = Result<Response<Resp>, Status>>,
    {
        let deadline = Instant::now() + self.shared.options.deadline;
        self.run_after(call, request, deadline, None, send).await.map(|(response, _)| response)
    }

    /// Like [`Client::run`], with its own deadline. Also returns the endpoint that answered.
    pub(super) async fn run_until<Req, Resp, Fut>(
        &self,
        call: Call<'_>,
        request: Req,
        deadline: Instant,
        send: impl Fn(Channel, Request<Req>) -> Fut,
    ) -> Result<(Resp, String), ClientError>
    where
        Req: Message + Clone,
        Fut: Future<Output = Result<Response<Resp>, Status>>,
    {
        self.run_after(call, request, deadline, None, send).await
    }

    /// Like [`Client::run_until`]. `failed` is the endpoint and the failure of a first attempt that was made in another way.
    pub(super) async fn run_after<Req, Resp, Fut>(
        &self,
        mut call: Call<'_>,
        request: Req,
        deadline: Instant,
        mut failed: Option<Box<(String, Failure)>>,
        send: impl Fn(Channel, Request<Req>) -> Fut,
    ) -> Result<(Resp, String), ClientError>
    where
        Req: Message + Clone,
        Fut: Future<Output = Result<Response<Resp>, Status>>,
    {
        let options = &self.shared.options;
        // The node gives the request as much more, too.
        let patience = options.attempt_timeout + time_for(request.encoded_len());
        let mut backoff = Backoff::new(options.backoff_min, options.backoff_max);
        let mut account = Account::default();
        let mut jumps = 0;
        loop {
            account.attempts += 1;
            if account.lost {
                self.shared.resent_writes.fetch_add(1, Ordering::Relaxed);
            }
            let mut writes = call.writes;
            let (endpoint, failure) = if let Some(failed) = failed.take() {
                *failed
            } else if let Err(unsent) = self.prepare(call, deadline).await {
                writes = false;
                *unsent
            } else {
                let now = Instant::now();
                let endpoint = self.shared.router.choose(call.journal, call.prefer, now);
                let limit = patience.min(deadline.saturating_duration_since(now));
                let attempted = self.attempt(call, &endpoint, request.clone(), limit, &send).await;
                match attempted {
                    Ok(Ok(response)) => return Ok((response, endpoint)),
                    Ok(Err(failure)) => (endpoint, failure),
                    Err(unusable) => return Err(if account.lost { account.unknown() } else { unusable }),
                }
            };
            let jump = self.route_after(call, &endpoint, &failure);
            call = call.after(&failure);
            tracing::debug!(%endpoint, attempt = account.attempts, failure = %failure.text(), "attempt failed");
            if let Some(error) = account.note(&endpoint, failure, writes) {
                return Err(error);
            }
            let is_mismatched = |endpoint: &String| account.mismatched.contains_key(endpoint);
            if is_mismatched(&endpoint)
                && self.shared.router.endpoints_but(&endpoint).iter().all(is_mismatched)
            {
                return Err(account.exhausted());
            }
            jumps = if jump { jumps + 1 } else { 0 };
            if jump && jumps <= MAX_JUMPS {
                continue;
            }
            let pause = backoff.pause(&mut rand::rng());
            if Instant::now() + pause >= deadline {
                return Err(account.exhausted());
            }
            self.tell_of_retry(deadline, &account.last_text);
            tokio::time::sleep(pause).await;
        }
    }

    pub(super) fn tell_of_retry(&self, deadline: Instant, failure: &str) {
        if let Some(tell) = self.shared.on_retry.get() {
            let left = deadline.saturating_duration_since(Instant::now());
            tell(self.shared.options.deadline.saturating_sub(left), left, failure);
        }
    }

    /// Makes one attempt at the best endpoint.
    pub(super) async fn run_once<Req, Resp, Fut>(
        &self,
        call: Call<'_>,
        request: Req,
        limit: Duration,
        send: impl Fn(Channel, Request<Req>) -> Fut,
    ) -> Result<Resp, ClientError>
    where
        Req: Message,
        Fut: Future<Output = Result<Response<Resp>, Status>>,
    {
        let deadline = Instant::now() + limit;
        if self.lacks_level(call)
            && let Err(unsent) = Box::pin(self.check_level(deadline)).await
        {
            let (endpoint, failure) = *unsent;
            self.route_after(call, &endpoint, &failure);
            return Err(only_attempt(&endpoint, failure, false));
        }
        let now = Instant::now();
        let endpoint = self.shared.router.choose(call.journal, call.prefer, now);
        let limit = deadline.saturating_duration_since(now);
        let failure = match self.attempt(call, &endpoint, request, limit, &send).await? {
            Ok(response) => return Ok(response),
            Err(failure) => failure,
        };
        self.route_after(call, &endpoint, &failure);
        Err(only_attempt(&endpoint, failure, call.writes))
    }

    /// Makes one attempt at a given endpoint. Learns nothing about leaders from it.
    pub(super) async fn run_at<Req, Resp, Fut>(
        &self,
        call: Call<'_>,
        endpoint: &str,
        request: Req,
        limit: Duration,
        send: impl Fn(Channel, Request<Req>) -> Fut,
    ) -> Result<Resp, ClientError>
    where
        Req: Message,
        Fut: Future<Output = Result<Response<Resp>, Status>>,
    {
        let endpoint = super::router::Scheme::of(&self.shared.options).check(endpoint)?;
        let channel = self.shared.router.channel(&endpoint)?;
        match attempt::bounded(limit, send(channel, Request::new(request))).await {
            Ok((response, _)) => Ok(response),
            Err(failure) => Err(only_attempt(&endpoint, failure, call.writes)),
        }
    }

    /// Makes an attempt. The outer error means that the endpoint cannot be used, the inner result is that of the attempt.
    pub(super) async fn attempt<Req, Resp, Fut>(
        &self,
        call: Call<'_>,
        endpoint: &str,
        request: Req,
        limit: Duration,
        send: &impl Fn(Channel, Request<Req>) -> Fut,
    ) -> Result<Result<Resp, Failure>, ClientError>
    where
        Fut: Future<Output = Result<Response<Resp>, Status>>,
    {
        let channel = self.shared.router.channel(endpoint)?;
        let mut request = Request::new(request);
        if !call.streams {
            // Tells the node when nobody waits for the answer any more.
            request.set_timeout(limit);
        }
        let epoch = &self.shared.epoch;
        request.metadata_mut().insert(EPOCH_METADATA, epoch.load(Ordering::Relaxed).into());
        if let Some((nonce, this_use)) = &self.approval {
            request.metadata_mut().insert(APPROVAL_METADATA, nonce.clone());
            request.metadata_mut().insert(APPROVAL_USE_METADATA, (*this_use).into());
        }
        let router = &self.shared.router;
        let answered = tokio::select! {
            answered = attempt::bounded(limit, send(channel, request)) => answered,
            leader = self.led_elsewhere(endpoint), if call.prefer == Prefer::Leader => {
                router.failed(endpoint, Instant::now());
                router.led_by(call.journal, &leader);
                Err(Failure::Lost(format!("no answer, and {leader} leads now")))
            }
        };
        match attempt::in_newest_epoch(answered, epoch) {
            Ok((response, hint)) => {
                self.shared.router.answered(endpoint, call.journal, &hint, Instant::now());
                Ok(Ok(response))
            }
            Err(failure) => Ok(Err(failure)),
        }
    }

    /// Passes the result to the router. Returns whether a leader was named that should be asked at once.
    fn route_after(&self, call: Call<'_>, endpoint: &str, failure: &Failure) -> bool {
        let router = &self.shared.router;
        let now = Instant::now();
        match failure {
            Failure::NotSent(_) | Failure::Mismatch(_) | Failure::Lost(_) => {
                router.failed(endpoint, now);
                false
            }
            Failure::Refused(refusal, hint) => {
                // Another node would only begin the same work.
                if attempt::may_change(refusal.reason) && refusal.reason != Reason::DayNotReady {
                    router.pass_on(endpoint);
                }
                let jump = router.answered(endpoint, call.journal, hint, now);
                if attempt::rules_node_out(refusal.reason) {
                    // After `answered`, so that a stopping node that still names itself is not asked again.
                    router.failed(endpoint, now);
                }
                jump
            }
            Failure::Unexpected(..) => {
                router.answered(endpoint, call.journal, &Hint::default(), now);
                false
            }
        }
    }

    fn lacks_level(&self, call: Call<'_>) -> bool {
        call.needs_level && !self.shared.level.has_passed()
    }

    /// Gets what an attempt needs of the topology. The rare steps are boxed, so that other calls do not carry their size.
    async fn prepare(&self, call: Call<'_>, deadline: Instant) -> Result<(), Box<(String, Failure)>> {
        if self.lacks_level(call) {
            return Box::pin(self.check_level(deadline)).await;
        }
        if self.shared.router.topology_due(Instant::now()) {
            Box::pin(self.learn_topology(deadline)).await;
        }
        Ok(())
    }

    /// Lets later calls use more nodes than the given endpoints. After a failure, the router says when to try again.
    async fn learn_topology(&self, deadline: Instant) {
        let (router, now) = (&self.shared.router, Instant::now());
        let endpoint = router.choose(None, Prefer::Any, now);
        let limit = TOPOLOGY_LIMIT.min(deadline.saturating_duration_since(now));
        if let Err(Failure::NotSent(_)) = self.ask_topology(&endpoint, limit).await {
            router.failed(&endpoint, Instant::now());
            router.not_learned();
        }
    }

    pub(super) fn endpoint_failed(&self, endpoint: &str) {
        self.shared.router.failed(endpoint, Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_attempt_that_the_deadline_cuts_short_hides_no_reason() {
        let mut account = Account::default();
        account.note("a1", Failure::NotSent("another authority".into()), false);
        account.note("a1", Failure::Lost("no answer within 7 ms".into()), false);
        assert!(account.exhausted().to_string().contains("another authority"));
    }

    #[test]
    fn a_duplicate_reference_does_not_settle_a_lost_attempt() {
        let after_loss = |refusal| {
            let mut account = Account { lost: true, ..Account::default() };
            account.note("a1", Failure::Refused(refusal, Hint::default()), true)
        };
        let conflict = Refusal::new(Reason::KeyConflict, "", "");
        assert!(matches!(after_loss(conflict.clone()), Some(ClientError::Refused(_))));
        assert!(matches!(after_loss(conflict.with("duplicate_of", "")), Some(ClientError::Unknown { .. })));
        let unfunded =
            Refusal::new(Reason::Unbalanced, "", "").because(crate::refusal::Cause::WalletUnfunded);
        assert!(matches!(after_loss(unfunded), Some(ClientError::Unknown { .. })));
    }
}
