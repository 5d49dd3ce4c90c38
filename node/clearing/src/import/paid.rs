//! A booked payment as its returns see it, and how a return is divided among its entries. `originals` and `held` find both.

use bytes::Bytes;
use tercet_proto::canonical::BusinessDate;
use tercet_proto::v1;

use super::causes::Cause;

/// A payment from one account to another.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Paid {
    pub(crate) seq: u64,
    pub(crate) key: String,
    pub(crate) content_hash: Bytes,
    pub(crate) debited: String,
    pub(crate) credited: String,
    pub(crate) minor_units: i64,
    pub(crate) currency: String,
    pub(crate) references: v1::References,
    /// The date that it has asked for, and the one in which it lies.
    pub(crate) dates: [Option<BusinessDate>; 2],
    /// What the journal has kept of its element. Empty, too, if no import has made it.
    pub(crate) xml: Bytes,
    /// Whether its entry has several payers and payees, so that another bank may have paid this one.
    pub(crate) is_payer_unknown: bool,
    /// Whether its entry may also move a CUSTOMER account, which a return between the banks would leave as it is.
    pub(crate) moves_wallet: bool,
    /// Only of a POST.
    pub(crate) held: Option<Held>,
}

/// The hold of a POST. A bank may know the payment by these facts instead of the POST's own.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Held {
    pub(crate) key: String,
    pub(crate) date: Option<BusinessDate>,
    /// What it has reserved for the credited account, and what all its POSTs have paid to that.
    pub(crate) reserved: i128,
    pub(crate) posted: i128,
}

/// How much a return gives back of each entry of its payment, in minor units. The first share gets the return's own key.
pub(crate) type Shares = Vec<(Paid, i64)>;

/// How a return is booked, and what the earlier returns of a payment with several POSTs mean for it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Division {
    pub(crate) shares: Shares,
    /// Whether the shares were chosen among several POSTs that had enough left. A concurrent return can outdate that choice.
    pub(crate) has_chosen_posts: bool,
    /// Whether the payment has several POSTs.
    pub(crate) is_of_parts: bool,
    /// The key of the payment's first entry.
    pub(crate) payment_key: String,
    /// The keys of all its entries.
    pub(crate) part_keys: Vec<String>,
    /// The seqs of the earlier returns that it does not repeat as a whole, although a share may look like one of theirs.
    pub(crate) compared: Vec<u64>,
    /// Why it is not booked, if it repeats one.
    pub(crate) repetition: Option<Cause>,
}
