//! Reads as values: what a node passes on when it cannot answer itself.
//!
//! Invariant: an answer has the type that belongs to its question.

use tercet_proto::v1;

/// A read request whose answer is one message.
pub trait Asks: Sync {
    /// Its answer.
    type Answer: Send + 'static;

    /// The request as a value.
    fn question(&self) -> Question;

    /// Takes the answer out of its value. None: it belongs to another question.
    fn answer(answer: Answer) -> Option<Self::Answer>;
}

macro_rules! questions {
    ($($name:ident: $request:ident => $answer:ident;)+) => {
        /// Any of these requests.
        #[derive(Clone, Debug)]
        pub enum Question {
            $(#[doc = stringify!($request)] $name(v1::$request),)+
        }

        /// The answer to a question of the same name.
        #[expect(clippy::large_enum_variant, reason = "it is taken apart at once")]
        #[derive(Clone, Debug)]
        pub enum Answer {
            $(#[doc = stringify!($answer)] $name(v1::$answer),)+
        }

        $(impl Asks for v1::$request {
            type Answer = v1::$answer;

            fn question(&self) -> Question {
                Question::$name(self.clone())
            }

            fn answer(answer: Answer) -> Option<v1::$answer> {
                match answer {
                    Answer::$name(answer) => Some(answer),
                    _ => None,
                }
            }
        })+
    };
}

questions! {
    Journal: GetJournalRequest => Journal;
    Journals: ListJournalsRequest => ListJournalsResponse;
    Entry: GetEntryRequest => StoredEntry;
    Balances: GetBalancesRequest => GetBalancesResponse;
    Account: GetAccountRequest => Account;
    Accounts: ListAccountsRequest => ListAccountsResponse;
    Holds: ListHoldsRequest => ListHoldsResponse;
    Session: GetSessionRequest => Session;
    Positions: GetPositionsRequest => GetPositionsResponse;
    Sessions: ListSessionsRequest => ListSessionsResponse;
    Range: GetRangeRequest => GetRangeResponse;
}
