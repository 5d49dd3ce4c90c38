//! Mutual TLS between all parts of a cluster: who a process is, and how both ends of a connection prove it.
//!
//! Each process has a directory of its own:
//!
//! | file | content |
//! |---|---|
//! | `cert.pem` | its certificate, and the intermediate ones if there are any |
//! | `key.pem` | the private key, which nobody else may read |
//! | `node-ca.pem` | the authorities that sign the nodes' certificates |
//! | `client-ca.pem` | the authorities that sign the clients' certificates; only nodes have it |
//!
//! A process is who the only URI name in its certificate says ([`Name`]); other names are only for clients in other languages.
//!
//! Invariants: TLS 1.3 only; no session is resumed, because a resumed one does not check the certificate again; a node's certificate
//! opens no client port and a client's no peer port, because the ports trust different authorities; a connection to a node counts as
//! open only when the node has accepted this process, too, so that nothing is sent to one that refuses it.

mod chain;
mod files;
mod flaw;
pub mod issue;
mod name;
mod shown;
mod sign;
mod stream;
mod verify;

pub use chain::{Expiry, expiry_of};
pub use files::{CERT, CLIENT_CA, Certs, KEY, Loaded, NODE_CA, Port, TlsError, now_s};
pub use flaw::Flaw;
pub use name::{Name, Subject, Who, certificates_in, domain_of_authority};
pub use shown::Shown;
pub use sign::{certificates_of, is_signed_by, sign};
#[doc(hidden)]
pub use stream::is_certificate_refused;
pub use stream::{Accepted, ServedStream, TlsStream, accept, connect, connect_to_metrics};
pub(crate) use stream::{Mismatch, ensure_plain};
