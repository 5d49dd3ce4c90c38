//! What a drill needs of the program that it runs in.

use futures::future::BoxFuture;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;

use crate::error::Error;

/// Talks to the people who run a drill. The texts that it returns go into the report.
pub trait Host: Sync {
    /// Tells people what happens, or what they have to do next.
    fn say(&self, text: &str);

    /// Completes when people end the drill, and says how.
    fn interrupted(&self) -> BoxFuture<'static, String>;

    /// An error, with what people can do about it.
    fn explain(&self, error: Error) -> String;

    /// The same for the message of a refusal.
    fn advise(&self, refusal: &Refusal) -> String;

    /// What a takeover would carry on and give up, in one line.
    fn describe_takeover(&self, plan: &v1::TakeoverPlan) -> String;

    /// The statements of a position certificate, or why it cannot be read.
    fn describe_certificate(&self, certificate: v1::PositionCertificate) -> Result<String, String>;
}
