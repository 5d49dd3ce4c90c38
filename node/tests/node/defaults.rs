//! What a program gets that leaves every choice to the cluster.

use tercet_proto::client::{Client, ClientError};
use tercet_proto::reason::Reason;
use tercet_proto::v1;

use crate::support::{Cluster, make_journal, payment, request};

fn reason<T>(answer: Result<T, ClientError>) -> Option<Reason> {
    answer.err().map(|error| error.refusal().expect("a refusal").reason)
}

async fn a_new_journal_has_every_rule(client: &Client) {
    let plain = |name: &str| v1::CreateJournalRequest {
        name: name.into(),
        currencies: vec![v1::Currency { code: "CZK".into(), digits: None }],
        business_date: "2026-01-05".into(),
        ..Default::default()
    };
    let made = client.create_journal(plain("plain")).await.expect("a journal");
    assert_eq!((made.default_class(), made.days()), (v1::DurabilityClass::Geo, v1::DaysRule::Sessions));
    let rules = [made.all_rules_from, made.unique_references_from, made.settle_by_account_from];
    assert_eq!((rules, made.session_caps_from, made.production), ([1; 3], 1, true));
    let mistyped = v1::AppendRequest { journal: "plain".into(), ..request(vec![payment("k", 1)]) };
    assert_eq!(reason(client.append(mistyped).await), Some(Reason::AccountUnknown));
    let accounts = v1::AccountsRule::DeclaredForProduction.into();
    let again = client.create_journal(v1::CreateJournalRequest { accounts, ..plain("plain") }).await;
    assert_eq!(again.expect("the same journal"), made);
    assert_eq!(client.create_journal(plain("j")).await.expect("it matches").days(), v1::DaysRule::Labels);
    for unsafe_request in [
        v1::CreateJournalRequest { accounts: v1::AccountsRule::Free.into(), ..plain("free") },
        v1::CreateJournalRequest { salvaged: true, ..plain("lost") },
    ] {
        assert_eq!(reason(client.create_journal(unsafe_request).await), Some(Reason::RequestMalformed));
    }
}

async fn no_money_moves_before_its_date(client: &Client) {
    let later = |entry| request(vec![v1::Entry { business_date: "2999-01-05".into(), ..entry }]);
    let (early, due) = tokio::join!(
        client.append(later(payment("early", 1))),
        client.append(request(vec![payment("due", 1)]))
    );
    assert_eq!([reason(early), reason(due)], [Some(Reason::BusinessDateNotOpen), None]);
    let note = v1::Entry { kind: v1::entry::Kind::Note.into(), postings: Vec::new(), ..payment("note", 1) };
    client.append(later(note)).await.expect("a note moves no money");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_zero_values_are_safe_through_any_node() {
    let cluster = Cluster::start().await;
    let client = cluster.client_of(&cluster.follower().await);
    make_journal(&client, "j", v1::DurabilityClass::City).await;
    Box::pin(a_new_journal_has_every_rule(&client)).await;
    Box::pin(no_money_moves_before_its_date(&client)).await;
    cluster.stop().await;
}
