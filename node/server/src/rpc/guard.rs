//! Decides whether a caller may call a method, and with which journal. What operators do passes on through `audit`.
//!
//! Invariants: every method passes here, because the layer lies in front of all services, and one that is not in the list is refused. At the
//! peer port only nodes call, and the node that forwards a request has judged its caller; but a node whose certificate is denied may not
//! call anything there either. Only its greeting passes, which may have to fence it.

use std::convert::Infallible;
use std::future::ready;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::{BoxFuture, Either};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::{Cause, Refusal};
use tercet_proto::submission::Submission;
use tercet_proto::tls::Who;
use tokio::time::timeout;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tower::{Layer, Service};

use super::bodies::Visitor;
use super::dialled::Dialled;
use super::{audit, refuse};
use crate::access::{Act, Role, Table};
use crate::doors::Connection;
use crate::founding::{NO_TABLE, WAITS_FOR_CLUSTER};
use crate::node::Node;
use crate::replica::journal_not_found;

/// How long a caller waits until a node that has just started knows the access table.
const TABLE_PATIENCE: Duration = Duration::from_secs(5);
/// The same for a call that another node has forwarded: it must be refused before that node gives up, which would make its outcome unknown.
const FORWARDED_PATIENCE: Duration = Duration::from_secs(1);

/// What a method does. None: nobody may call it.
pub(super) fn act_of(path: &str) -> Option<Act> {
    let (service, method) = path.strip_prefix('/')?.split_once('/')?;
    Some(match (service, method) {
        ("tercet.v1.Ledger", "CreateJournal") => Act::Create,
        ("tercet.v1.Ledger", "Append" | "AppendStream" | "AppendMany") => Act::Append,
        (
            "tercet.v1.Ledger",
            "GetJournal" | "ListJournals" | "GetEntry" | "Read" | "Tail" | "GetBalances" | "GetAccount"
            | "ListAccounts" | "ListHolds" | "GetSession" | "GetPositions" | "StreamBalances" | "GetDay"
            | "GetStatement" | "FindEntries" | "ListSessions" | "PlanSettlement" | "GetRange",
        ) => Act::Read,
        ("tercet.v1.Admin", "GetStatus" | "GetTopology") => Act::Enter,
        (
            "tercet.v1.Admin",
            "WatchEvents" | "ListEvents" | "GetPolicy" | "PlanTakeover" | "GetCertificate" | "GetAccess"
            | "ListUnits" | "GetRecovery",
        ) => Act::Observe,
        (
            "tercet.v1.Admin",
            "TransferLeader" | "SetOperation" | "ChangeMember" | "ApplyTopology" | "RaiseLevel" | "SetPolicy"
            | "Takeover" | "AbortTakeover" | "InjectFault" | "HealFaults" | "RecordDrill"
            | "ReloadCertificates" | "CutArchive" | "WriteOffHistory" | "RecordEnd",
        ) => Act::Operate,
        // See `ensure_clears_all`.
        ("tercet.v1.Admin", "RecordSalvage") => Act::Clear,
        // The approval says itself what it is for, and who may use it.
        ("tercet.v1.Admin", "UseApproval") => Act::Observe,
        // See `may_call`.
        ("tercet.v1.Admin", "ReadLog" | "ReadCheckpoint" | "ReportBackup" | "ReadOldDirectory") => {
            Act::Observe
        }
        ("tercet.v1.Admin", "SetAccess") => Act::Secure,
        ("grpc.health.v1.Health", _) => Act::Enter,
        ("grpc.reflection.v1.ServerReflection" | "grpc.reflection.v1alpha.ServerReflection", _) => Act::Enter,
        _ => return None,
    })
}

/// Whether the table lets somebody call a method. A backup's calls belong to its role alone.
fn may_call(table: &Table, who: &Who, path: &str, act: Option<Act>) -> bool {
    match act {
        Some(Act::Observe)
            if matches!(path.rsplit_once('/'), Some((_, "ReadLog" | "ReadCheckpoint" | "ReportBackup"))) =>
        {
            table.grants(who, Role::Backup)
        }
        // An old log may hold journals that the cluster has lost, so only the pattern for all names is enough.
        Some(Act::Observe) if path.ends_with("/ReadOldDirectory") => table.allows_in(who, Act::Clear, "*"),
        // `ensure_append` looks at the entries.
        Some(Act::Append) if table.allows(who, Act::Deliver) => true,
        act => act.is_some_and(|act| table.allows(who, act)),
    }
}

/// Refuses a caller. It costs the node little, but a caller that only makes such calls is read less and less, as one that abandons them.
fn denied(node: &Node, (connection, who): (&Connection, &Who), what: &str) -> Refusal {
    node.audit.refused(who, what);
    connection.call_abandoned();
    Refusal::new(Reason::PermissionDenied, "", format!("the access table does not let {who} {what}"))
}

/// The caller, and the table that decides about it. None: it may do everything.
fn judged<'a>(
    node: &Node,
    connection: Option<&'a Connection>,
) -> Option<((&'a Connection, &'a Who), Arc<Table>)> {
    let connection = connection?;
    let caller = (connection, connection.caller()?);
    let table = node.access.borrow().clone();
    Some((caller, table.or_else(|| (!node.trial).then(Arc::default))?))
}

/// Whether the access table refuses the caller's certificate.
fn is_denied(node: &Node, connection: &Connection) -> bool {
    node.access
        .borrow()
        .as_ref()
        .is_some_and(|table| connection.is_denied_by(|who, serial| table.denies(who, serial)))
}

/// Refuses a node whose certificate was denied, for example because its key was stolen.
///
/// Regression: only the Peer service did. At the same port the thief could still replace the access table, as if another node had forwarded it.
pub(super) fn refused_node(node: &Node, connection: &Connection) -> Option<Refusal> {
    let who = connection.caller().filter(|_| is_denied(node, connection))?;
    let why = format!("the access table denies this certificate of {who}");
    Some(Refusal::new(Reason::PermissionDenied, "", why))
}

/// Checks that this node hears of new access tables.
///
/// # Errors
/// NOT_A_MEMBER: it was removed.
fn ensure_member(node: &Node) -> Result<(), Refusal> {
    let is_removed = node.access.borrow().is_some() && node.group_zero().is_ok_and(|zero| zero.is_removed());
    if is_removed {
        let why = "this node was removed from the cluster, and hears of no changes: ask another one";
        return Err(Refusal::new(Reason::NotAMember, "", why));
    }
    Ok(())
}

/// Whether a caller finds a journal in a list.
pub(super) fn sees(node: &Node, connection: Option<&Connection>, journal: &str) -> bool {
    judged(node, connection).is_none_or(|((_, who), table)| table.allows_in(who, Act::Read, journal))
}

/// Whether a caller may record the progress of a journal's deliveries.
pub(super) fn delivers(node: &Node, connection: Option<&Connection>, journal: &str) -> bool {
    judged(node, connection).is_none_or(|((_, who), table)| table.allows_in(who, Act::Deliver, journal))
}

/// Whether somebody watches over the whole cluster.
fn watches(table: &Table, who: &Who) -> bool {
    table.grants(who, Role::Monitor) || table.grants(who, Role::Operator)
}

/// Whether a caller is told of a journal's alarms and metrics: its readers are, and those who watch over the whole cluster. A node whose
/// table may be outdated tells nobody, because the caller may have been denied since.
pub(crate) fn observes(node: &Node, connection: Option<&Connection>, journal: &str) -> bool {
    let is_current = || *node.access_known.borrow() && ensure_member(node).is_ok();
    let is_allowed = |((_, who), table): ((_, &Who), Arc<Table>)| {
        watches(&table, who) || table.allows_in(who, Act::Read, journal)
    };
    connection.and_then(Connection::caller).is_none()
        || is_current() && judged(node, connection).is_none_or(is_allowed)
}

/// Checks that a caller may read the metrics. Like a call, it waits for a node that has just started.
///
/// # Errors
/// PERMISSION_DENIED. RECOVERING or NOT_A_MEMBER: this node cannot tell.
pub(crate) async fn ensure_scraper(node: &Node, connection: &Connection) -> Result<(), Refusal> {
    if connection.caller().is_none() {
        return Ok(());
    }
    let mut known = node.access_known.subscribe();
    if timeout(TABLE_PATIENCE, known.wait_for(|known| *known)).await.is_err() {
        return Err(Refusal::new(Reason::Recovering, "", "this node does not know yet who may do what"));
    }
    if let Some((caller @ (_, who), table)) = judged(node, Some(connection))
        && (is_denied(node, connection) || !(watches(&table, who) || table.allows(who, Act::Read)))
    {
        return Err(denied(node, caller, "read the metrics: that takes the role monitor"));
    }
    ensure_member(node)
}

/// Counts a request against its caller's limit.
///
/// # Errors
/// RATE_LIMITED.
fn count(node: &Node, who: &Who, table: &Table) -> Result<(), Refusal> {
    match table.requests_per_second(who) {
        Some(limit) if !node.doors.rates.takes(who, limit) => {
            let why = format!("{who} may send {limit} requests a second to each node");
            Err(Refusal::new(Reason::RateLimited, "", why))
        }
        _ => Ok(()),
    }
}

/// Whether a call is counted before its service sees it. One that names a journal is counted by [`ensure`], and so is each request of a
/// stream or of a message with many. Whoever sends too much still hears how a node is: it would take the node for a sick one.
fn counts_at_once(path: &str) -> bool {
    let names_journal = matches!(act_of(path), Some(Act::Create | Act::Append | Act::Read));
    !path.starts_with("/grpc.health.") && (!names_journal || path.ends_with("/ListJournals"))
}

/// Checks that the caller may append a request. Its entries are looked at only if the caller's roles make a difference.
pub(super) fn ensure_append(
    node: &Node,
    connection: Option<&Connection>,
    request: &Submission,
) -> Result<(), Refusal> {
    let is_restricted = judged(node, connection)
        .is_some_and(|((_, who), table)| !table.allows_in(who, Act::Clear, &request.journal));
    let act = if is_restricted { crate::requests::permission::act_of(node, request) } else { Act::Append };
    ensure(node, connection, act, &request.journal)
}

/// Checks that the caller is a clearing-operator of every journal. Nobody else can tell that no entry is missing.
pub(super) fn ensure_clears_all(node: &Node, connection: Option<&Connection>) -> Result<(), Refusal> {
    let Some((caller, table)) = judged(node, connection) else { return Ok(()) };
    for group in 0..node.groups.count() {
        let is_allowed = |name: &str| {
            name.starts_with(tercet_proto::limits::RESERVED_JOURNAL_PREFIX)
                || table.allows_in(caller.1, Act::Clear, name)
        };
        if !node.group(group)?.state().ledger().journals(None).all(|journal| is_allowed(journal.name())) {
            return Err(denied(
                node,
                caller,
                "record a salvage: that takes the role clearing-operator for every journal",
            ));
        }
    }
    Ok(())
}

/// Checks that a caller may do something with a journal now. Notes who reads what.
///
/// # Errors
/// PERMISSION_DENIED, RATE_LIMITED. A journal that the caller may not read is not there: JOURNAL_NOT_FOUND.
pub(super) fn ensure(
    node: &Node,
    connection: Option<&Connection>,
    act: Act,
    journal: &str,
) -> Result<(), Refusal> {
    if let Some((caller, table)) = judged(node, connection) {
        match act {
            _ if table.allows_in(caller.1, act, journal) => {}
            Act::Read => {
                drop(denied(node, caller, "read this journal"));
                return Err(journal_not_found(journal));
            }
            Act::Clear => {
                return Err(denied(
                    node,
                    caller,
                    "declare accounts and end sessions in this journal, or use its reserved keys and accounts",
                ));
            }
            Act::Deliver => return Err(denied(node, caller, "record the deliveries of this journal")),
            Act::Create => return Err(denied(node, caller, "make this journal")),
            _ => return Err(denied(node, caller, "append to this journal")),
        }
        count(node, caller.1, &table)?;
    }
    if act == Act::Read
        && let Some(who) = connection.and_then(Connection::caller)
    {
        node.audit.read(who, journal);
    }
    Ok(())
}

/// The layer in front of a port's services.
#[derive(Clone)]
pub(super) struct GuardLayer {
    pub(super) node: Arc<Node>,
    /// Whether this is the port for nodes.
    pub(super) is_peers: bool,
}

impl<S> Layer<S> for GuardLayer {
    type Service = Guard<S>;

    fn layer(&self, inner: S) -> Guard<S> {
        Guard { inner, node: self.node.clone(), is_peers: self.is_peers }
    }
}

/// The services behind the guard.
#[derive(Clone)]
pub(super) struct Guard<S> {
    inner: S,
    node: Arc<Node>,
    is_peers: bool,
}

impl<S> Guard<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send,
{
    /// Answers as soon as this node knows the cluster's access table: it has just started.
    fn later(
        &mut self,
        node: Arc<Node>,
        request: Request<Body>,
    ) -> impl Future<Output = Result<Response<Body>, Infallible>> + Send + use<S> {
        // The service that is ready is the one to be called.
        let next = self.clone();
        let mut guard = std::mem::replace(self, next);
        let patience = if self.is_peers { FORWARDED_PATIENCE } else { TABLE_PATIENCE };
        async move {
            let mut known = node.access_known.subscribe();
            let is_known = timeout(patience, known.wait_for(|known| *known)).await.is_ok();
            if is_known {
                return guard.call(request).await;
            }
            let refusal = if node.identity.cluster_id().is_empty() {
                Refusal::new(Reason::Recovering, "", WAITS_FOR_CLUSTER).because(Cause::NotFounded)
            } else {
                Refusal::new(Reason::Recovering, "", "this node does not know yet who may do what")
            };
            Ok(refuse(refusal).into_http())
        }
    }
}

impl<S> Service<Request<Body>> for Guard<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Either<S::Future, BoxFuture<'static, Result<Response<Body>, Infallible>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        Dialled::note(&mut request);
        let visitor = request.extensions().get::<Visitor>().cloned();
        let (node, Some(Visitor(connection))) = (&self.node, visitor) else {
            return Either::Left(self.inner.call(request));
        };
        if self.is_peers {
            // Peers must be heard before the table can come. What they forward can wait for it.
            let path = request.uri().path();
            let is_forwarded = !path.starts_with("/tercet.v1.Peer/") || path == "/tercet.v1.Peer/Forward";
            if is_forwarded && connection.caller().is_some() && !*node.access_known.borrow() {
                return Either::Right(Box::pin(self.later(node.clone(), request)));
            }
            let Some(refusal) = refused_node(node, &connection).filter(|_| path != "/tercet.v1.Peer/Hello")
            else {
                return Either::Left(self.inner.call(request));
            };
            return Either::Right(Box::pin(ready(Ok(refuse(refusal).into_http()))));
        }
        let (path, act) = (request.uri().path(), act_of(request.uri().path()));
        if act != Some(Act::Enter) && connection.caller().is_some() {
            if !*node.access_known.borrow() {
                return Either::Right(Box::pin(self.later(node.clone(), request)));
            }
            if let Err(refusal) = ensure_member(node) {
                return Either::Right(Box::pin(ready(Ok(refuse(refusal).into_http()))));
            }
        }
        if node.lacks_table() {
            // Whoever installs it may see what it waits for.
            if act != Some(Act::Enter) {
                let refusal =
                    Refusal::new(Reason::PermissionDenied, "", NO_TABLE).because(Cause::NoAccessTable);
                return Either::Right(Box::pin(ready(Ok(refuse(refusal).into_http()))));
            }
        } else if let Some((caller, table)) = judged(node, Some(&connection)) {
            let refusal = if is_denied(node, &connection) || !may_call(&table, caller.1, path, act) {
                Some(denied(node, caller, &format!("call {}", path.rsplit('/').next().unwrap_or_default())))
            } else if counts_at_once(path) {
                count(node, caller.1, &table).err()
            } else {
                None
            };
            if let Some(refusal) = refusal {
                return Either::Right(Box::pin(ready(Ok(refuse(refusal).into_http()))));
            }
        }
        let (author, is_operators) =
            (connection.author(), matches!(act, Some(Act::Operate | Act::Secure | Act::Clear)));
        if author.is_none() || !is_operators {
            return Either::Left(self.inner.call(request));
        }
        // The service that is ready is the one to be called.
        let next = self.inner.clone();
        let service = std::mem::replace(&mut self.inner, next);
        Either::Right(Box::pin(audit::carry_out(node.clone(), author, request, service)))
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use tercet_proto::FILE_DESCRIPTOR_SET;

    use super::*;

    /// A new method without a right would be one that nobody may call.
    #[test]
    fn every_method_of_the_client_port_has_a_right() {
        let files = prost_types::FileDescriptorSet::decode(FILE_DESCRIPTOR_SET).expect("descriptors").file;
        let mut count = 0;
        for service in files.iter().flat_map(|file| &file.service).filter(|service| service.name() != "Peer")
        {
            for method in &service.method {
                let path = format!("/tercet.v1.{}/{}", service.name(), method.name());
                assert!(act_of(&path).is_some(), "{path}");
                count += 1;
            }
        }
        assert!(count > 20, "{count}");
        assert!(act_of("/tercet.v1.Peer/Vote").is_none() && act_of("/tercet.v1.Admin/New").is_none());
    }

    #[test]
    fn only_the_role_backup_reads_the_log_and_reports_points() {
        let who = Who::Service("a".into());
        for role in ["backup", "auditor", "operator", "security-admin", "clearing-operator", "monitor"] {
            let table = Table::read(&format!(r#"grants = [{{ who = "svc/a", roles = ["{role}"] }}]"#));
            let table = table.expect("a table");
            for path in [
                "/tercet.v1.Admin/ReadLog",
                "/tercet.v1.Admin/ReadCheckpoint",
                "/tercet.v1.Admin/ReportBackup",
            ] {
                assert_eq!(may_call(&table, &who, path, act_of(path)), role == "backup", "{role} {path}");
            }
        }
    }

    #[test]
    fn only_a_clearing_operator_of_all_journals_reads_an_old_directory() {
        let (who, path) = (Who::Service("a".into()), "/tercet.v1.Admin/ReadOldDirectory");
        for (grant, expected) in [
            (r#"roles = ["clearing-operator"], journals = ["*"]"#, true),
            (r#"roles = ["clearing-operator"], journals = ["pay-*"]"#, false),
            (r#"roles = ["reader", "writer"], journals = ["*"]"#, false),
            (r#"roles = ["operator", "backup"]"#, false),
        ] {
            let table = Table::read(&format!(r#"grants = [{{ who = "svc/a", {grant} }}]"#)).expect("a table");
            assert_eq!(may_call(&table, &who, path, act_of(path)), expected, "{grant}");
        }
    }

    /// Regression: a caller's limit was one for calls that name a journal. It could ask for everything else without end.
    #[test]
    fn every_call_is_counted_once() {
        let files = prost_types::FileDescriptorSet::decode(FILE_DESCRIPTOR_SET).expect("descriptors").file;
        let names_journal = |message: &str| {
            let mut messages = files.iter().flat_map(|file| &file.message_type);
            let found = messages.find(|one| message.ends_with(&format!(".{}", one.name())));
            let mut fields = found.expect("a message").field.iter();
            fields.any(|field| ["journal", "name", "requests"].contains(&field.name()))
        };
        for service in files.iter().flat_map(|file| &file.service).filter(|service| service.name() != "Peer")
        {
            for method in &service.method {
                let path = format!("/tercet.v1.{}/{}", service.name(), method.name());
                let is_its_services = service.name() == "Ledger" && names_journal(method.input_type());
                assert_eq!(counts_at_once(&path), !is_its_services, "{path}");
            }
        }
        assert!(!counts_at_once("/grpc.health.v1.Health/Watch"));
    }
}
