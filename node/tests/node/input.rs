//! What people and programs hand to `tercet`: files, names that look alike, and the same command twice.

use futures::future::join_all;
use serde_json::{Value, json};
use tercet_proto::reason::Reason;

use crate::support::{Cluster, create_journal, payment, request};

#[derive(Debug)]
struct Ended {
    code: i32,
    stdout: String,
    stderr: String,
}

async fn tercet(endpoint: &str, line: &str) -> Ended {
    let mut command = tokio::process::Command::new(env!("CARGO_BIN_EXE_tercet"));
    let output =
        command.args(line.split(' ')).env("TERCET_ENDPOINT", endpoint).output().await.expect("it runs");
    let text = |bytes| String::from_utf8(bytes).expect("UTF-8");
    Ended {
        code: output.status.code().expect("a code"),
        stdout: text(output.stdout),
        stderr: text(output.stderr),
    }
}

/// A journal with sessions, through one node.
struct Journal {
    endpoint: String,
    dir: tempfile::TempDir,
}

impl Journal {
    async fn create(cluster: &Cluster) -> Self {
        let endpoint = cluster.endpoint(&cluster.follower().await);
        let made = tercet(&endpoint, "journal create j --currency CZK --business-date 2026-01-05").await;
        assert_eq!(made.code, 0, "{made:?}");
        for account in ["X", "Y"] {
            let declared =
                tercet(&endpoint, &format!("account declare {account} --role transit --journal j")).await;
            assert_eq!(declared.code, 0, "{declared:?}");
        }
        Self { endpoint, dir: tempfile::tempdir().expect("a directory") }
    }

    async fn run(&self, line: &str) -> Ended {
        tercet(&self.endpoint, &format!("{line} --journal j")).await
    }

    async fn append(&self, text: &str) -> Ended {
        let file = self.dir.path().join("entries");
        std::fs::write(&file, text).expect("a file");
        self.run(&format!("append --file {}", file.display())).await
    }

    /// The seq of a command's receipt, and whether that is an earlier one.
    async fn receipt(&self, line: &str) -> (Value, bool) {
        let ended = self.run(&format!("{line} --json")).await;
        assert_eq!(ended.code, 0, "{line}: {ended:?}");
        let receipt: Value = serde_json::from_str(&ended.stdout).expect("a receipt");
        (receipt["seq"].clone(), receipt["replayed"] == true)
    }

    async fn assert_fails(&self, line: &str, code: i32, reason: Value) {
        let ended = self.run(&format!("{line} --json")).await;
        let told: Value = serde_json::from_str(&ended.stderr).unwrap_or_else(|_| panic!("{line}: {ended:?}"));
        assert_eq!((ended.code, &*ended.stdout), (code, ""), "{line}: {ended:?}");
        assert_eq!(
            (&told["error"]["exit_code"], &told["error"]["reason"]),
            (&json!(code), &reason),
            "{line}"
        );
    }
}

fn entry(key: &str, kind: &str, amount: i64) -> Value {
    let posting =
        |account, side| json!({ "account": account, "side": side, "amount": amount, "currency": "CZK" });
    json!({ "key": key, "kind": kind, "businessDate": "2026-01-05", "postings": [posting("X", "DEBIT"), posting("Y", "CREDIT")] })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_command_gives_its_first_answer_and_another_one_is_refused() {
    let cluster = Cluster::start().await;
    let journal = Journal::create(&cluster).await;
    let mut expiring = entry("expiring", "HOLD", 9);
    expiring["expiresOn"] = "2026-01-05".into();
    let holds = ["posted", "voided", "by-program"].map(|key| entry(key, "HOLD", 9));
    let payments = ["reversed", "returned"].map(|key| entry(key, "PAYMENT", 9));
    let entries = json!([&holds[..], &payments, &[expiring]].concat());
    assert_eq!(journal.append(&format!("{entries:#}")).await.code, 0);
    let stored = journal.run("read").await.stdout;
    let post = |key: &str, hold: &str, amount| {
        let mut entries = stored.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
        let hash =
            entries.find(|stored| stored["entry"]["key"] == hold).expect("the hold")["contentHash"].clone();
        let mut post = entry(key, "POST", amount);
        post["link"] = json!({ "relation": "POSTS", "key": hold, "contentHash": hash });
        post
    };
    // Seq 10 to 13.
    let close =
        json!({ "key": "own", "kind": "SESSION", "businessDate": "2026-01-05", "session": { "number": 1 } });
    let own =
        json!([post("p1", "by-program", 4), post("p2", "by-program", 5), post("p3", "expiring", 4), close]);
    assert_eq!(journal.append(&own.to_string()).await.code, 0);
    let mut first = vec![("hold post by-program", json!("11")), ("session close 1", json!("13"))];
    for line in [
        "account declare A --role position --participant P --currency CZK --floor=-1.00",
        "account declare B --role internal",
        "account limit B --currency CZK --ceiling 5",
        "account freeze A",
        "hold post posted",
        "hold void voided",
        "reverse --key reversed",
        "reverse --key returned --return",
        "session close 2",
        "day cut --closing 2026-01-05 --next 2026-01-06",
        "day cut --closing 2026-01-06 --next 2026-01-08",
    ] {
        let (seq, is_replayed) = journal.receipt(line).await;
        assert!(!is_replayed, "{line}");
        first.push((line, seq));
    }
    let cutoff = json!({ "closing": "2026-01-08", "next": "2026-01-09" });
    let cutoff = json!({ "key": "mine", "kind": "CUTOFF", "businessDate": "2026-01-08", "cutoff": cutoff });
    assert_eq!(journal.append(&cutoff.to_string()).await.code, 0);
    first.push(("day cut --closing 2026-01-08 --next 2026-01-09", json!("25")));
    for (line, seq) in first {
        assert_eq!(journal.receipt(line).await, (seq, true), "{line}");
    }
    for (line, code, reason) in [
        ("day cut --closing yesterday --next 2026-01-09", 2, Value::Null),
        ("day cut --closing 2026-01-10 --next 2026-01-09", 2, json!("BUSINESS_DATE_INVALID")),
        ("day cut --closing 2026-01-07 --next 2026-01-09", 3, json!("CUTOFF_CONFLICT")),
        ("day cut --closing 2026-01-06 --next 2026-01-09", 3, json!("CUTOFF_CONFLICT")),
        ("session close 3", 3, json!("SESSION_CLOSED")),
        ("account declare A --role position --participant P", 3, json!("ACCOUNT_CONFLICT")),
        ("hold void posted", 3, json!("HOLD_RESOLVED")),
        ("hold post voided", 3, json!("HOLD_RESOLVED")),
        ("hold post expiring", 3, json!("HOLD_EXPIRED")),
        ("reverse --key returned", 3, json!("REVERSED_ALREADY")),
        ("reverse --key reversed --business-date 2026-01-09", 3, json!("REVERSED_ALREADY")),
        ("reverse --key reversed --business-date today", 2, Value::Null),
        ("balance --no-such-flag", 2, Value::Null),
    ] {
        journal.assert_fails(line, code, reason).await;
    }
    assert_eq!(journal.run("read").await.stdout.lines().count(), 25, "nothing was appended twice");
    // A change that another one has undone is made again.
    for line in ["account open A", "account freeze A"] {
        assert!(!journal.receipt(line).await.1, "{line}");
    }
    let declared = journal.run("account declare C --participant P").await;
    assert!(declared.code == 2 && declared.stderr.contains("--role"), "{declared:?}");
    let padded = journal.append(&entry("k ", "PAYMENT", 1).to_string().replace("01-05", "01-09")).await;
    assert!(padded.code != 0 && padded.stderr.contains("\"k \" has U+0020"), "{padded:?}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_of_several_spellings_in_flight_is_booked() {
    let cluster = Cluster::start().await;
    let client = cluster.client();
    create_journal(&client).await;
    for round in 0..8 {
        let mut keys = [format!("k{round}"), format!("k{round} "), format!("\u{feff}k{round}")];
        keys.rotate_left(round % 3);
        let answers = join_all(keys.iter().map(|key| client.append(request(vec![payment(key, 1)])))).await;
        let reasons: Vec<Reason> =
            answers.iter().filter_map(|answer| Some(answer.as_ref().err()?.refusal()?.reason)).collect();
        assert_eq!(reasons, [Reason::KeyInvalid; 2], "{answers:?}");
    }
    let refused = client.append(request(vec![payment("new ", 1)])).await.expect_err("an odd key");
    assert_eq!(refused.refusal().map(|refusal| refusal.reason), Some(Reason::KeyInvalid));
    cluster.stop().await;
}

#[tokio::test]
async fn a_no_break_space_in_a_file_is_named_with_its_line() {
    let dir = tempfile::tempdir().expect("a directory");
    let (topology, drill) =
        (include_str!("../../../topology.toml"), include_str!("../../drills/zone-loss.toml"));
    for (command, text, from, to) in [
        ("topology check", topology, "\nid = 2", "\nid\u{a0}= 2"),
        ("topology check", topology, "\nzone = \"b\"", "\nzone = \"b\u{a0}\""),
        ("drill check", drill, "\nname = ", "\nname =\u{a0}"),
    ] {
        let (file, text) = (dir.path().join("file.toml"), text.replacen(from, to, 1));
        std::fs::write(&file, &text).expect("a file");
        let line = 1 + text.lines().position(|line| line.contains('\u{a0}')).expect("it is planted");
        let ended = tercet("", &format!("{command} {}", file.display())).await;
        let is_named =
            ended.stderr.contains(&format!("line {line}, column")) && ended.stderr.contains("U+00A0");
        assert!(ended.code == 2 && is_named, "{ended:?}");
    }
    let table = "[[grants]]\nwho = \"human/li\"\nperson = \"li\u{a0}\"\nroles = [\"security-admin\"]\n";
    let refused = tercet_node::access::Table::parse(table).expect_err("a second person");
    assert!(refused.starts_with("line 3, column 13 has U+00A0"), "{refused}");
}

/// A wrong argument costs neither the wait for the sample nor a data directory.
#[tokio::test]
async fn dev_checks_its_arguments_before_it_writes_anything() {
    let dir = tempfile::tempdir().expect("a directory");
    let (data, missing) = (dir.path().join("data"), dir.path().join("none"));
    let held = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    for (flags, code, said) in [
        (format!("--console --reports {}", missing.display()), 2, "--reports"),
        ("--console --listen 0.0.0.0:0".to_owned(), 2, "not on loopback"),
        (format!("--console --listen {}", held.local_addr().expect("its address")), 1, "cannot listen"),
        ("--listen 127.0.0.1:0".to_owned(), 2, "--console"),
        ("--once --listen 127.0.0.1:0".to_owned(), 2, "--once"),
        ("--link-delay north=1ms".to_owned(), 2, "north"),
    ] {
        let ended = tercet("", &format!("dev --tls --data-dir {} {flags}", data.display())).await;
        assert!(ended.code == code && ended.stderr.contains(said) && !data.exists(), "{flags}: {ended:?}");
    }
}
