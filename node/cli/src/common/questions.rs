//! Words the questions of a journal's conversion: what each answer does, and the commands that give it. Pure, but for the environment.
//!
//! Invariant: the commands can be pasted into a shell, once their capitals are filled in.

use serde_json::{Value, json};
use tercet_clearing::amounts::digits_of;
use tercet_clearing::conversion::{Choice, Example, Floorless, Habit, Question, Survey};
use tercet_proto::money::format_amount;
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::{self, AccountsRule, DaysRule};

use crate::common::connect::EndpointArgs;
use crate::common::exit::Failure;
use crate::common::output::{Column, table};
use crate::common::shell::{certs_flag, word};

/// What the wording depends on, besides the journal.
pub(crate) struct Setting {
    /// The flags that lead a command to this cluster, each behind a blank.
    connection: String,
    /// The voters that are the only ones of their sites, in a cluster with several sites.
    only_voters: Vec<String>,
}

/// The rules that a journal lacks, each with what it can refuse.
fn lacking_rules(journal: &v1::Journal) -> Vec<&'static str> {
    let has_sessions = journal.days() == DaysRule::Sessions;
    let rules = [
        (
            journal.accounts() != AccountsRule::Declared,
            "declared accounts: a posting to a new account is refused until that account is declared. Accounts with postings count as declared",
        ),
        (
            !journal.plain_names,
            "plain names: a new key, account or participant with a hidden character or a padding blank is refused",
        ),
        (
            journal.unique_references_from == 0 || journal.payment_rules_from == 0,
            "unique references: a bank's second payment with one UETR, a second return with one id, and a posting to an alias are refused",
        ),
        (
            has_sessions && journal.session_caps_from == 0,
            "session caps: a bank cannot spend the credits of an earlier session until that is settled, so it may reach its cap sooner",
        ),
        (
            has_sessions && journal.settle_by_account_from == 0,
            "settlement by account: a FINAL that cancels only the net of each participant, and not of each account, is refused",
        ),
        (!has_sessions, "dates: a posting on a date that has not begun anywhere is refused"),
        (
            true,
            "identity: a payment with the payer, transaction_id, payee and amount of an earlier one is refused, unless their UETRs or end_to_end_ids differ",
        ),
        (
            true,
            "strict conditions: a condition that names an unknown account, currency or session is refused",
        ),
        (
            true,
            "doubts: a program's doubtful cut-off, seal or settlement is refused until a clearing operator waives the doubt",
        ),
    ];
    rules.into_iter().filter_map(|(is_lacking, rule)| is_lacking.then_some(rule)).collect()
}

/// What two entries show, and what their program must change.
fn describe_habit(&(habit, [first, second]): &Example) -> String {
    let what = match habit {
        Habit::SeparateFee => {
            "a payment and its fee, under one UETR. The key of a separate fee must begin with `tercet-fee:`"
        }
        Habit::Parts => {
            "of one request, and share a UETR. The keys of the parts of one payment must begin with `tercet-part:`, and that of its fee with `tercet-fee:`"
        }
        Habit::SharedUetr => {
            "two payments with one UETR. The key of a separate fee must begin with `tercet-fee:`, and that of a cover with `tercet-cover:`; another payment needs its own UETR"
        }
        Habit::RecurringTxId => {
            "payments with one payer, transaction_id, payee and amount. Each needs its own transaction_id, end_to_end_id or UETR"
        }
        Habit::SharedReturnId => {
            "returns of one payment with one instruction_id. Each needs its own, or none"
        }
    };
    format!(
        "change a program first: seq {first} and seq {second} are {what}. Otherwise such an entry is refused"
    )
}

const fn name(question: Question) -> &'static str {
    match question {
        Question::Rules => "rules",
        Question::Floors => "floors",
        Question::Class => "class",
    }
}

/// The flag of `tercet journal decide` that gives this answer.
pub(crate) const fn flag(choice: Choice) -> &'static str {
    match choice {
        Choice::AcceptRules => "--accept-rules",
        Choice::ZeroFloors => "--floors zero",
        Choice::KeepUnlimited => "--floors unlimited",
        Choice::RaiseClass => "--class geo",
        Choice::KeepCity => "--class city",
    }
}

fn role_name(role: Role) -> String {
    if role == Role::Unspecified { "undeclared".to_owned() } else { role.as_str_name().to_lowercase() }
}

fn accounts_table(journal: &v1::Journal, accounts: &[Floorless]) -> String {
    let row = |it: &Floorless| {
        let amount = |minor| format_amount(minor, digits_of(journal, &it.currency));
        let left = it.balance.saturating_sub(it.held_debits);
        let effect = if left > 0 { format!("can pay {}", amount(left)) } else { "cannot pay".to_owned() };
        vec![it.account.clone(), role_name(it.role), it.currency.clone(), amount(it.balance), effect]
    };
    let columns = [
        Column::Text("account"),
        Column::Text("role"),
        Column::Text("currency"),
        Column::Number("balance"),
        Column::Text("with the floor 0"),
    ];
    table(&columns, &accounts.iter().map(row).collect::<Vec<_>>())
}

impl Setting {
    /// # Errors
    /// The certificates cannot be used.
    pub(crate) fn new(endpoint: &EndpointArgs, topology: &v1::TopologyInfo) -> Result<Self, Failure> {
        let endpoints = endpoint.endpoints_and_options()?.0.join(",");
        let mut connection = certs_flag(endpoint.certs());
        if !std::env::var("TERCET_ENDPOINT").is_ok_and(|own| own == endpoints) {
            connection.insert_str(0, &format!(" --endpoint {}", word(&endpoints)));
        }
        let voters = || topology.nodes.iter().filter(|node| node.is_voter());
        let is_alone = |node: &&v1::NodeInfo| voters().filter(|other| other.site == node.site).count() == 1;
        let only_voters = voters().filter(is_alone).filter(|_| voters().count() > 1);
        Ok(Self { connection, only_voters: only_voters.map(|node| node.name.clone()).collect() })
    }

    fn consequences(&self, Survey { journal, habits, .. }: &Survey, question: Question) -> Vec<String> {
        match question {
            Question::Rules => {
                let lacking = lacking_rules(journal).into_iter().filter(|_| !journal.production);
                habits.iter().map(describe_habit).chain(lacking.map(str::to_owned)).collect()
            }
            Question::Floors => vec![
                "zero: each of these accounts can pay only what it holds. A bank needs its cap, and a cash or equity account must be unlimited".to_owned(),
                "unlimited: they can go on paying any amount. Later accounts get the floor 0 either way".to_owned(),
            ],
            Question::Class => {
                let mut geo = "geo: each payment waits for a round trip to the remote site. While that site is away, payments are refused until an operator accepts the risk".to_owned();
                if !self.only_voters.is_empty() {
                    let nodes = self.only_voters.join(" or ");
                    geo.push_str(&format!(". A site has a single voter, so even a restart of {nodes} stops payments"));
                }
                vec![geo, "city: payments that have a receipt can be lost with the primary site".to_owned()]
            }
        }
    }

    fn commands(&self, survey: &Survey, question: Question) -> Vec<String> {
        let (journal, connection) = (&survey.journal.name, &self.connection);
        let decide = |it: &Choice| {
            format!("tercet journal decide --journal={journal} {} --reason TEXT{connection}", flag(*it))
        };
        let mut commands = Vec::new();
        for (is_declared, verb) in [
            (true, "tercet account limit ACCOUNT"),
            (false, "tercet account declare ACCOUNT --role ROLE --participant BANK"),
        ] {
            let is_listed = survey.floorless.iter().any(|it| (it.role != Role::Unspecified) == is_declared);
            commands.extend((question == Question::Floors && is_listed).then(|| {
                format!("{verb} --journal={journal} --currency CODE --cap AMOUNT{connection}  # one account; or --floor AMOUNT, or --unlimited")
            }));
        }
        commands.extend(question.choices().iter().map(decide));
        commands
    }

    /// A journal's questions as text, with at most so many accounts.
    pub(crate) fn text(&self, survey: &Survey, accounts_max: usize) -> String {
        let journal = &survey.journal;
        let mut lines = vec![match (survey.open().len(), survey.questions.len()) {
            (_, 0) => format!("{}: not converted yet; nothing has to be decided", journal.name),
            (0, _) => format!("{}: not converted yet; all is decided", journal.name),
            (open, all) => format!("{}: not converted yet; open questions: {open} of {all}", journal.name),
        }];
        for &(question, decision) in &survey.questions {
            let what = match question {
                Question::Rules => "It lacks rules, which can refuse what it books today",
                Question::Floors => "It has accounts without a floor",
                Question::Class => "It has class city",
            };
            lines.push(decision.map_or_else(
                || format!("  OPEN: {what}."),
                |choice| format!("  decided: {what}: {}", flag(choice)),
            ));
            // Balances move after a decision, so the accounts that will get the floor 0 stay in view.
            if question == Question::Floors && decision != Some(Choice::KeepUnlimited) {
                let (shown, others) = survey.floorless.split_at(survey.floorless.len().min(accounts_max));
                lines.extend(accounts_table(journal, shown).lines().map(|line| format!("      {line}")));
                lines.extend((!others.is_empty()).then(|| {
                    format!(
                        "      and {} more, which `tercet journal check {}` lists",
                        others.len(),
                        journal.name
                    )
                }));
            }
            if decision.is_none() {
                lines.extend(self.consequences(survey, question).iter().map(|it| format!("    - {it}.")));
                lines.extend(self.commands(survey, question).iter().map(|it| format!("    {it}")));
            }
        }
        lines.join("\n")
    }

    /// The same as JSON, with all accounts. Amounts are in minor units.
    pub(crate) fn json(&self, survey: &Survey) -> Value {
        let question = |&(question, decision): &(Question, Option<Choice>)| {
            json!({
                "question": name(question),
                "decision": decision.map(Choice::name),
                "consequences": self.consequences(survey, question),
                "commands": self.commands(survey, question),
            })
        };
        let account = |it: &Floorless| {
            json!({
                "account": it.account,
                "role": role_name(it.role),
                "currency": it.currency,
                "balance": it.balance.to_string(),
                "held_debits": it.held_debits.to_string(),
            })
        };
        json!({
            "journal": survey.journal.name,
            "production": survey.journal.production,
            "converted": survey.journal.all_rules_from > 0,
            "questions": survey.questions.iter().map(question).collect::<Value>(),
            "accounts_without_floor": survey.floorless.iter().map(account).collect::<Value>(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_open_question_has_its_consequences_and_commands_and_a_decided_one_its_answer() {
        let journal = v1::Journal {
            name: "j".into(),
            currencies: vec![v1::Currency { code: "CNY".into(), digits: Some(2) }],
            days: DaysRule::Sessions.into(),
            plain_names: true,
            ..Default::default()
        };
        let floorless = [("cash", -500), ("wallet", 700)].map(|(account, balance)| Floorless {
            account: account.into(),
            role: Role::Unspecified,
            currency: "CNY".into(),
            balance,
            held_debits: 0,
        });
        let questions = [Question::Rules, Question::Floors, Question::Class].map(|it| (it, None)).to_vec();
        let mut survey = Survey {
            journal,
            questions,
            floorless: floorless.to_vec(),
            habits: vec![(Habit::SeparateFee, [4, 7])],
        };
        let setting = Setting { connection: String::new(), only_voters: vec!["c1".into()] };
        let text = setting.text(&survey, 1);
        for part in [
            "open questions: 3 of 3",
            "session caps",
            "seq 4 and seq 7 are a payment and its fee",
            "-5.00  cannot pay",
            "and 1 more",
            "restart of c1",
            "tercet account declare ACCOUNT",
            "tercet journal decide --journal=j --class geo --reason TEXT",
        ] {
            assert!(text.contains(part), "{part}: {text}");
        }
        assert!(!text.contains("plain names") && !text.contains("account limit"), "{text}");

        survey.questions = vec![(Question::Floors, Some(Choice::ZeroFloors))];
        let text = setting.text(&survey, 2);
        assert!(text.contains("all is decided") && text.contains("can pay 7.00"), "{text}");
        assert!(!text.contains("tercet "), "{text}");
    }
}
