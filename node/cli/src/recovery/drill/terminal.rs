//! The command line as the host of a drill: it writes to standard error, and a signal ends the drill.

use futures::future::BoxFuture;
use tercet_drills::{Error, Host};
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;

use crate::common::advice::advised;
use crate::common::exit::Failure;
use crate::common::interrupt::interrupted;
use crate::common::output::notice;
use crate::recovery::{certificate, takeover};

pub(super) struct Terminal;

impl Host for Terminal {
    fn say(&self, text: &str) {
        notice(&format!("tercet: {text}"));
    }

    fn interrupted(&self) -> BoxFuture<'static, String> {
        Box::pin(interrupted())
    }

    fn explain(&self, error: Error) -> String {
        Failure::from(error).message
    }

    fn advise(&self, refusal: &Refusal) -> String {
        advised(&refusal.message, refusal)
    }

    fn describe_takeover(&self, plan: &v1::TakeoverPlan) -> String {
        takeover::outlook(plan)
    }

    fn describe_certificate(&self, certificate: v1::PositionCertificate) -> Result<String, String> {
        certificate::statements_of(certificate).map_err(|failure| failure.message)
    }
}
