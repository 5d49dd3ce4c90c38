//! Answers any read that comes as a value: a forwarded one, where there is no gRPC.
//!
//! Invariant: it does what the method of the same name does.

use super::asker::Asker;
use super::question::{Answer, Question};
use super::{Forward, balances, clearing, read};
use crate::replica::Replica;

/// Answers a question here, or passes it on to the leader.
///
/// # Errors
/// The reason for refusing the request.
pub async fn answer<W: Forward>(
    question: &Question,
    replica: &Replica,
    way: &W,
    asker: &Asker,
) -> Result<Answer, W::Refused> {
    Ok(match question {
        Question::Journal(request) => Answer::Journal(read::get_journal(replica, way, asker, request).await?),
        Question::Journals(request) => {
            Answer::Journals(read::list_journals(replica, way, asker, request).await?.0)
        }
        Question::Entry(request) => Answer::Entry(read::get_entry(replica, way, asker, request).await?.0),
        Question::Balances(request) => {
            Answer::Balances(balances::get_balances(replica, way, asker, request).await?.0)
        }
        Question::Account(request) => {
            Answer::Account(clearing::get_account(replica, way, asker, request).await?.0)
        }
        Question::Accounts(request) => {
            Answer::Accounts(clearing::list_accounts(replica, way, asker, request).await?.0)
        }
        Question::Holds(request) => {
            Answer::Holds(clearing::list_holds(replica, way, asker, request).await?.0)
        }
        Question::Session(request) => {
            Answer::Session(clearing::get_session(replica, way, asker, request).await?.0)
        }
        Question::Sessions(request) => {
            Answer::Sessions(clearing::list_sessions(replica, way, asker, request).await?.0)
        }
        Question::Range(request) => Answer::Range(read::get_range(replica, way, asker, request).await?.0),
        Question::Positions(request) => {
            Answer::Positions(clearing::get_positions(replica, way, asker, request).await?.0)
        }
    })
}
