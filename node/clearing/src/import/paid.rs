//! A booked payment as its returns see it, and how a return is divided among its entries. `originals` and `held` find both.

use bytes::Bytes;
use tercet_iso20022::message::MessageType;
use tercet_proto::canonical::BusinessDate;
use tercet_proto::v1;

use super::causes::Cause;
use super::keys::Key;

/// A payment from one account to another.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Paid {
    pub(super) seq: u64,
    pub(super) key: String,
    pub(super) content_hash: Bytes,
    pub(super) debited: String,
    pub(super) credited: String,
    pub(super) minor_units: i64,
    pub(super) currency: String,
    pub(super) references: v1::References,
    /// The date that it has asked for, and the one in which it lies.
    pub(super) dates: [Option<BusinessDate>; 2],
    /// Its message type, if its key has shown it.
    pub(super) kind: Option<MessageType>,
    /// What the journal has kept of its element. Empty, too, if no import has made it.
    pub(super) xml: Bytes,
    /// Whether its entry has several payers and payees, so that another bank may have paid this one.
    pub(super) is_payer_unknown: bool,
    /// Whether its entry may also move a CUSTOMER account, which a return between the banks would leave as it is.
    pub(super) moves_wallet: bool,
    /// Only of a POST.
    pub(super) held: Option<Held>,
}

/// The hold of a POST. A bank may know the payment by these facts instead of the POST's own.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Held {
    pub(super) key: String,
    pub(super) instruction_id: String,
    pub(super) date: Option<BusinessDate>,
    /// What it has reserved for the credited account, and what all its POSTs have paid to that.
    pub(super) reserved: i128,
    pub(super) posted: i128,
}

/// How much a return gives back of each entry of its payment, in minor units. The first share gets the return's own key.
pub(super) type Shares = Vec<(Paid, i64)>;

/// How a return is booked, and what the earlier returns of a payment with several POSTs mean for it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Division {
    pub(super) shares: Shares,
    /// Whether the shares were chosen among several POSTs that had enough left. A concurrent return can outdate that choice.
    pub(super) has_chosen_posts: bool,
    /// None: the payment is one entry, whose key gives that of the return.
    pub(super) key: Option<Key>,
    /// The seqs of the earlier returns that it was compared with.
    pub(super) compared: Vec<u64>,
    pub(super) duplicate: Option<Cause>,
    /// The seq of a program's return that may be the same one.
    pub(super) similar: Option<u64>,
    /// For a return without RtrId of a held payment: the first POST. A concurrent import may book an equal return on other POSTs, so the
    /// payment is read again once this return has its claim.
    pub(super) unnamed: Option<Paid>,
}
