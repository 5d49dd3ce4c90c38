//! PostgreSQL as the other store: a primary and two synchronous standbys on loopback, one inserted row per request.
//!
//! The load is `pgbench`, so no client library is needed. The latencies are from its log, which has every transaction.
//!
//! Invariants: a commit is answered when the primary and both standbys have flushed it; PostgreSQL's programs never run as root,
//! which they refuse, and end with this program; connections need a password, because the database's superuser can run programs.

use std::ffi::OsString;
use std::io::Read;
use std::net::SocketAddrV4;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use tercet_program::loopback::free_address;
use tercet_testbed::child::last_lines;
use tokio::process::Command;

use super::servers::{Servers, find, version as version_of};
use super::turn::{Logged, Loop, Turn};

const PROGRAMS: [&str; 5] = ["initdb", "postgres", "pg_basebackup", "psql", "pgbench"];
/// Debian has the programs of each version in a directory below this one, and not on the PATH.
const DEBIAN: &str = "/usr/lib/postgresql";
const STANDBYS: [&str; 2] = ["s1", "s2"];
/// Connections besides those of the load.
const SPARE_CONNECTIONS: usize = 20;
/// `pgbench` connects its clients within the time that it is given; this is added for each of them.
const CONNECTING: Duration = Duration::from_millis(10);

/// The other stores keep payloads as they are, so this one may not compress them.
const TABLE: &str = "CREATE TABLE IF NOT EXISTS entries (key text PRIMARY KEY, payload text);
    ALTER TABLE entries ALTER payload SET STORAGE EXTERNAL";

/// The version of the PostgreSQL that is found.
pub(super) fn version() -> Result<String> {
    version_of(&programs()?.join("postgres"), "postgres (PostgreSQL)")
}

fn programs() -> Result<PathBuf> {
    let versions = std::fs::read_dir(DEBIAN).into_iter().flatten().flatten();
    let newest_first = newest_first(versions.map(|version| version.path()).collect());
    find(&PROGRAMS, newest_first.into_iter().map(|version| version.join("bin"))).with_context(|| {
        let programs = PROGRAMS.join(", ");
        format!("no PostgreSQL ({programs}) on the PATH or in {DEBIAN} (Debian: package postgresql)")
    })
}

fn newest_first(mut versions: Vec<PathBuf>) -> Vec<PathBuf> {
    let number = |dir: &PathBuf| dir.file_name()?.to_str()?.parse::<f64>().ok();
    versions.sort_by(|a, b| number(b).unwrap_or(0.0).total_cmp(&number(a).unwrap_or(0.0)));
    versions
}

/// Starts the three servers with their data in `dir`, and runs the loop.
pub(super) async fn turn(dir: &Path, load: Loop) -> Result<Turn> {
    let address = free_address().context("finding a free address")?;
    let postgres = Postgres::new(dir, address)?;
    let mut servers = Servers::new()?;
    let options =
        "--pgdata=primary --username=bench --auth=scram-sha-256 --pwfile=password --encoding=UTF8 --locale=C";
    postgres.run("initdb", &options.split(' ').collect::<Vec<_>>()).await?;
    postgres.start(&mut servers, "primary", address, load.clients)?;
    servers.ready(async || postgres.run("psql", &["--command=SELECT 1"]).await).await?;
    for name in STANDBYS {
        let data = format!("--pgdata={name}");
        postgres.run("pg_basebackup", &[&data, "--write-recovery-conf", "--checkpoint=fast"]).await?;
        postgres.start(&mut servers, name, free_address()?, load.clients)?;
    }
    // The answer comes when both standbys have it, too.
    servers.ready(async || postgres.run("psql", &["--command", TABLE]).await).await?;
    postgres.load(load).await
}

/// The programs of PostgreSQL, and how to run them.
struct Postgres {
    programs: PathBuf,
    /// Their working directory.
    dir: PathBuf,
    /// The arguments of `setpriv` that make a program end with this one, and run as the user that it must run as.
    privileges: Vec<OsString>,
    /// Tells clients where the primary is, and the password.
    environment: [(&'static str, String); 5],
}

impl Postgres {
    /// Makes `dir` theirs.
    fn new(dir: &Path, primary: SocketAddrV4) -> Result<Self> {
        let mut random = [0; 16];
        std::fs::File::open("/dev/urandom")?.read_exact(&mut random).context("making a password")?;
        let password = format!("{:032x}", u128::from_ne_bytes(random));
        std::fs::write(dir.join("password"), &password)?;
        // PostgreSQL takes its processes along and frees shared memory on this signal.
        let mut privileges: Vec<OsString> = vec!["--pdeathsig=QUIT".into()];
        if rustix::process::geteuid().is_root() {
            let users = std::fs::read_to_string("/etc/passwd").context("/etc/passwd")?;
            let (user, group) = ["postgres", "nobody"]
                .into_iter()
                .find_map(|name| ids(&users, name))
                .context("PostgreSQL does not run as root, and there is no user `postgres` or `nobody`")?;
            std::os::unix::fs::chown(dir, Some(user), Some(group))
                .with_context(|| format!("giving {} to user {user}", dir.display()))?;
            privileges.extend([format!("--reuid={user}").into(), format!("--regid={group}").into()]);
            privileges.push("--clear-groups".into());
        }
        let environment = [
            ("PGHOST", primary.ip().to_string()),
            ("PGPORT", primary.port().to_string()),
            ("PGUSER", "bench".to_owned()),
            ("PGPASSWORD", password),
            ("PGDATABASE", "postgres".to_owned()),
        ];
        Ok(Self { programs: programs()?, dir: dir.to_path_buf(), privileges, environment })
    }

    /// Starts a server on the data directory `name`.
    fn start(&self, servers: &mut Servers, name: &str, address: SocketAddrV4, clients: usize) -> Result<()> {
        let mut arguments = self.privileges.clone();
        arguments.extend([self.programs.join("postgres").into(), "-D".into(), self.dir.join(name).into()]);
        for setting in [
            format!("cluster_name={name}"),
            format!("listen_addresses={}", address.ip()),
            format!("port={}", address.port()),
            "unix_socket_directories=".to_owned(),
            format!("max_connections={}", clients + SPARE_CONNECTIONS),
            format!("synchronous_standby_names=FIRST {} ({})", STANDBYS.len(), STANDBYS.join(", ")),
            "synchronous_commit=on".to_owned(),
        ] {
            arguments.extend(["-c".into(), setting.into()]);
        }
        servers.start(name, Path::new("setpriv"), &arguments, &[], &self.dir)
    }

    /// Runs a program until it ends. Dropping the future ends it.
    async fn run(&self, program: &str, arguments: &[&str]) -> Result<()> {
        let output = Command::new("setpriv")
            .args(&self.privileges)
            .arg(self.programs.join(program))
            .args(arguments)
            .envs(self.environment.iter().map(|(name, value)| (name, value)))
            .current_dir(&self.dir)
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .output()
            .await
            .context("starting `setpriv` (Debian: package util-linux)")?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{program} failed ({}):\n{}", output.status, last_lines(&errors));
        Ok(())
    }

    /// Runs the loop with `pgbench`.
    async fn load(&self, load: Loop) -> Result<Turn> {
        std::fs::write(self.dir.join("insert.sql"), script(load.payload_bytes))?;
        let threads = std::thread::available_parallelism()?.get().min(load.clients);
        let connecting = CONNECTING * u32::try_from(load.clients)?;
        let seconds = (connecting + load.warm_up + load.measured).as_secs_f64().ceil();
        let options = format!(
            "--no-vacuum --file=insert.sql --define=number=0 --protocol=prepared --log --log-prefix=transactions \
             --client={} --jobs={threads} --time={seconds}",
            load.clients
        );
        self.run("pgbench", &options.split(' ').collect::<Vec<_>>()).await?;
        let mut transactions = Vec::new();
        // One file for each thread.
        for file in std::fs::read_dir(&self.dir)? {
            let file = file?;
            if file.file_name().to_string_lossy().starts_with("transactions.") {
                for line in std::fs::read_to_string(file.path())?.lines() {
                    transactions.push(transaction(line).with_context(|| format!("pgbench's log: {line}"))?);
                }
            }
        }
        figures(&transactions, load)
    }
}

/// The ids of a user and its group, from the text of `/etc/passwd`.
fn ids(users: &str, name: &str) -> Option<(u32, u32)> {
    let fields = users.lines().map(|line| line.split(':').collect::<Vec<_>>());
    fields.into_iter().find_map(|fields| match fields[..] {
        [user, _, id, group, ..] if user == name => Some((id.parse().ok()?, group.parse().ok()?)),
        _ => None,
    })
}

/// What each client of `pgbench` repeats. Only its first transaction makes the payload.
fn script(payload_bytes: usize) -> String {
    format!(
        "\\if :number = 0
SELECT repeat('x', {payload_bytes}) AS payload \\gset
\\endif
\\set number :number + 1
INSERT INTO entries VALUES (:client_id::text || '-' || :number::text, :payload);
"
    )
}

/// A line of `pgbench`'s log has the client, the transaction's number, its microseconds, the script, and the time in seconds and
/// microseconds.
fn transaction(line: &str) -> Result<Logged> {
    let fields = line.split(' ').map(str::parse).collect::<Result<Vec<u64>, _>>()?;
    let [_, _, took_us, _, seconds, micros, ..] = fields[..] else { bail!("too few fields") };
    let end = Duration::from_secs(seconds) + Duration::from_micros(micros);
    Ok(Logged { end, took: Duration::from_micros(took_us) })
}

/// The measured time ends when `pgbench` begins no more transactions. All before it is warm-up.
fn figures(transactions: &[Logged], load: Loop) -> Result<Turn> {
    let first = transactions.iter().map(Logged::began).min().context("pgbench logged no transaction")?;
    let to = transactions.iter().map(Logged::began).max().unwrap_or(first);
    let from = to.saturating_sub(load.measured);
    ensure!(first <= from, "pgbench connected its clients too slowly; --warmup gives it more time");
    Turn::of_log(transactions, 1, from, load.measured)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_version_comes_first() {
        let dirs = ["9.6", "17", "common", "15"].map(PathBuf::from).to_vec();
        assert_eq!(newest_first(dirs), ["17", "15", "9.6", "common"].map(PathBuf::from));
    }

    #[test]
    fn users_are_found_by_their_whole_name() {
        let users =
            "root:x:0:0:root:/root:/bin/bash\npostgres2:x:7:8::/:\npostgres:x:101:104:,,,:/var:/bin/bash\n";
        for (name, expected) in [("postgres", Some((101, 104))), ("root", Some((0, 0))), ("nobody", None)] {
            assert_eq!(ids(users, name), expected, "{name}");
        }
    }

    #[test]
    fn transactions_count_like_the_requests_of_other_stores() {
        let load = Loop {
            clients: 1,
            payload_bytes: 0,
            warm_up: Duration::from_secs(1),
            measured: Duration::from_secs(2),
        };
        // The last one begins at 13.0 s, so the measurement is from 11.0 to 13.0 s.
        let lines = [
            "0 1 500000 0 10 500000",
            "0 2 600000 0 11 100000",
            "0 3 4000 0 11 104000",
            "1 1 8000 0 13 000000",
            "1 2 8000 0 13 008000",
        ];
        let transactions: Vec<_> = lines.iter().map(|line| transaction(line).unwrap()).collect();
        let turn = figures(&transactions, load).unwrap();
        // The second one began in the warm-up, and the last one ends after the end.
        assert_eq!(turn.latency.count, 3);
        assert!((turn.per_second - 1.5).abs() < 1e-9);
        assert!((turn.latency.max_us / 8_000.0 - 1.0).abs() < 0.01);
        assert!(figures(&[], load).is_err());
        assert!(figures(&transactions[2..], load).is_err(), "less than two seconds");
        assert!(transaction("0 1 failed 0 11 104000").is_err());
    }
}
