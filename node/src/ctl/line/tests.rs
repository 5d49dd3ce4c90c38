//! What a command line, its variables and its context come to.

use super::*;

const CONFIG: &str = "current = 'prod'
[contexts.prod]
endpoints = ['p:1', 'p:2']
certs = '/prod'
journal = 'live'
[contexts.test]
endpoints = ['t:1']
timeout = '5s'";

/// What the subcommand is given, as `flag=value` for those that have no default. `line` may begin with variables.
fn given(line: &str) -> Result<String, String> {
    let home = tempfile::tempdir().unwrap();
    let file = home.path().join("config.toml");
    std::fs::write(&file, CONFIG).unwrap();
    let (variables, words) = line.split_once("tercet").unwrap();
    let variables = format!("{variables} TERCET_CONFIG={}", file.display());
    let variable = |name: &str| {
        variables.split(' ').find_map(|one| one.strip_prefix(name)?.strip_prefix('=')).map(OsString::from)
    };
    let words: Vec<OsString> = format!("tercet{words}").split(' ').map(OsString::from).collect();
    let root = crate::ctl::command();
    let parsed =
        Line::new(&root, &words).parse(root, Environment(&variable)).map_err(|refused| match refused {
            Refused::Usage(error) => error.to_string(),
            Refused::Context(failure) => failure.to_string(),
        })?;
    let mut leaf = &parsed.matches;
    while let Some((_, inner)) = leaf.subcommand() {
        leaf = inner;
    }
    let mut shown = Vec::new();
    for id in [
        "endpoints",
        "endpoint",
        "certs",
        "timeout",
        "name",
        "journal",
        "journals",
        "default_journal",
        "plan",
        "check",
    ] {
        if let Ok(Some(values)) = leaf.try_get_raw(id)
            && leaf.value_source(id) == Some(clap::parser::ValueSource::CommandLine)
        {
            shown.push(format!("{id}={}", values.map(OsStr::to_string_lossy).collect::<Vec<_>>().join(",")));
        }
    }
    shown.extend(parsed.used.map(|chosen| format!("says {}", chosen.name)));
    Ok(shown.join(" "))
}

fn assert_given(rows: &[(&str, &str)]) {
    for (line, expected) in rows {
        assert_eq!(given(line).as_deref(), Ok(*expected), "{line}");
    }
}

#[test]
fn connection_flags_may_stand_before_the_subcommand() {
    assert_given(&[
        ("tercet --endpoint a:1 --timeout=5s status", "endpoints=a:1 timeout=5s"),
        ("tercet --endpoint a:1 journal --endpoint b:1 --certs c list", "endpoints=a:1,b:1 certs=c"),
        ("tercet --endpoint a:1 status --endpoint b:1", "endpoints=b:1"),
        ("tercet --endpoint status --journal read read", "endpoints=status journal=read"),
        ("tercet --endpoint a:1 --context prod topology check t.toml", ""),
    ]);
}

#[test]
fn a_context_serves_only_commands_that_name_it_or_no_cluster() {
    assert_given(&[
        ("tercet balance", "endpoints=p:1,p:2 certs=/prod journal=live"),
        ("tercet session close 1", "endpoints=p:1,p:2 certs=/prod journal=live says prod"),
        ("tercet --context test session close 1 --journal j", "endpoints=t:1 timeout=5s journal=j says test"),
        ("TERCET_CONTEXT=test tercet status --timeout 9", "endpoints=t:1 timeout=9"),
        (
            "TERCET_ENDPOINT=e:1 TERCET_JOURNAL=e tercet read --context prod",
            "endpoints=p:1,p:2 certs=/prod journal=live",
        ),
        (
            "tercet takeover --dry-run --context prod --endpoint c:1",
            "endpoints=c:1 certs=/prod plan=true says prod",
        ),
        ("tercet approval sign f", "certs=/prod says prod"),
        ("tercet status --endpoint e:1", "endpoints=e:1"),
        ("TERCET_ENDPOINT=e:1 tercet level raise", ""),
        ("tercet backup verify --from d --key-file k", "endpoints=p:1,p:2 certs=/prod"),
        ("tercet backup verify --from d --key-file k --context test", "endpoints=t:1 timeout=5s"),
        ("tercet serve --topology t --node a1 --data-dir d", ""),
        ("tercet context add x --endpoint e:1", "endpoints=e:1 name=x"),
    ]);
}

#[test]
fn the_variable_gives_a_missing_journal_and_never_filters() {
    for (line, expected) in [
        ("read", "journal=e"),
        ("read --journal j", "journal=j"),
        ("journal show", "journal=e"),
        ("journal show j", "name=j"),
        ("journal create --journal j --currency CNY --business-date 2026-01-05", "journal=j"),
        ("journal amend --class geo", "journal=e"),
        ("day cut --closing 2026-01-05 --next 2026-01-06", "journals=e"),
        ("import inbox", "journal=e"),
        ("import inbox --dry-run", "check=true"),
        ("append --file f", "default_journal=e"),
        ("append --file f --journal j", "journal=j"),
        ("pack verify d", ""),
        ("failback --dry-run", "plan=true"),
    ] {
        assert_given(&[(&format!("TERCET_ENDPOINT=e:1 TERCET_JOURNAL=e tercet {line}"), expected)]);
    }
}

#[test]
fn what_is_unclear_is_refused() {
    for (line, why) in [
        ("tercet --context prd status", "no context \"prd\""),
        ("TERCET_CONTEXT=test TERCET_ENDPOINT=e:1 tercet status", "both name a cluster"),
        ("TERCET_CONFIG=/nowhere/config.toml tercet status", "does not exist"),
        ("TERCET_JOURNAL= tercet --context test read", "--journal <NAME>"),
        ("tercet read --endpoint e:1", "--journal <NAME>"),
        ("tercet --journal j status", "unexpected argument '--journal'"),
        ("tercet --endpoint --timeout 5 status", "a value is required"),
        ("tercet journal show a --journal b", "cannot be used with"),
    ] {
        let said = given(line).expect_err(line);
        assert!(said.contains(why), "{line}: {said}");
    }
}

#[test]
fn the_read_only_subcommands_exist() {
    let root = crate::ctl::command();
    for name in READ_ONLY.split(',') {
        let leaf = name.split(' ').try_fold(&root, |command, word| command.find_subcommand(word));
        assert!(leaf.is_some_and(takes_context), "{name}");
    }
}
