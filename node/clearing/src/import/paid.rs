//! A booked payment as its returns see it, and how a return is divided among its entries. `originals` and `held` find both.

use bytes::Bytes;
use tercet_proto::canonical::BusinessDate;
use tercet_proto::v1;

use super::causes::Cause;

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
    /// Whether the payment has several POSTs.
    pub(super) is_of_parts: bool,
    /// The key of the payment's first entry.
    pub(super) payment_key: String,
    /// The keys of all its entries.
    pub(super) part_keys: Vec<String>,
    /// The seqs of the earlier returns that it does not repeat as a whole, although a share may look like one of theirs.
    pub(super) compared: Vec<u64>,
    /// Why it is not booked, if it repeats one.
    pub(super) repetition: Option<Cause>,
}
