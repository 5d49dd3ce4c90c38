//! BICs, and the ids and limits of transfers between banks. A settlement's plan and the ISO 20022 messages share them, and a node links
//! only the plan.

use tercet_base::hex::encode as hex;
use tercet_proto::canonical::{Hash, Sha256};

/// The most minor units that fit ISO 20022's 18 digits in every currency.
pub const MAX_AMOUNT: i64 = 999_999_999_999_999_999;

/// The codes of ISO 3166, and AN, EU and XK.
const COUNTRIES: &str = "\
    AD AE AF AG AI AL AM AN AO AQ AR AS AT AU AW AX AZ BA BB BD BE BF BG BH BI BJ BL BM BN BO BQ BR BS BT BV BW BY BZ CA CC CD CF \
    CG CH CI CK CL CM CN CO CR CU CV CW CX CY CZ DE DJ DK DM DO DZ EC EE EG EH ER ES ET EU FI FJ FK FM FO FR GA GB GD GE GF GG GH \
    GI GL GM GN GP GQ GR GS GT GU GW GY HK HM HN HR HT HU ID IE IL IM IN IO IQ IR IS IT JE JM JO JP KE KG KH KI KM KN KP KR KW KY \
    KZ LA LB LC LI LK LR LS LT LU LV LY MA MC MD ME MF MG MH MK ML MM MN MO MP MQ MR MS MT MU MV MW MX MY MZ NA NC NE NF NG NI NL \
    NO NP NR NU NZ OM PA PE PF PG PH PK PL PM PN PR PS PT PW PY QA RE RO RS RU RW SA SB SC SD SE SG SH SI SJ SK SL SM SN SO SR SS \
    ST SV SX SY SZ TC TD TF TG TH TJ TK TL TM TN TO TR TT TV TW TZ UA UG UM US UY UZ VA VC VE VG VI VN VU WF WS XK YE YT ZA ZM ZW";

/// One transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transfer {
    /// Its `InstrId`, `EndToEndId` and `TxId`: 1 to 35 characters.
    pub id: String,
    /// Its UETR.
    pub uetr: String,
    /// The bank that pays.
    pub debtor: String,
    /// The bank that is paid.
    pub creditor: String,
    /// In minor units. [`MAX_AMOUNT`] always fits.
    pub amount: u64,
}

/// Whether a text has the form of a BIC.
#[must_use]
pub fn is_bic(text: &str) -> bool {
    let fits =
        |(at, byte): (usize, u8)| byte.is_ascii_uppercase() || (byte.is_ascii_digit() && at != 4 && at != 5);
    matches!(text.len(), 8 | 11) && text.bytes().enumerate().all(fits)
}

/// Whether a name is taken for a BIC. Any word of eight capitals has the form, so letters alone have to name a country, and no `BANK`.
#[must_use]
pub fn passes_for_bic(name: &str) -> bool {
    is_bic(name)
        && (name.bytes().take(8).any(|byte| byte.is_ascii_digit())
            || COUNTRIES.contains(&name[4..6]) && &name[4..8] != "BANK")
}

fn hash_of(parts: &[&[u8]]) -> Hash {
    let mut hasher = Sha256::default();
    for part in parts {
        hasher.update((part.len() as u64).to_le_bytes());
        hasher.update(part);
    }
    hasher.finalize()
}

/// An id of 32 hex digits that only these parts give.
#[must_use]
pub fn derived_id(parts: &[&[u8]]) -> String {
    hex(&hash_of(parts)[..16])
}

/// A UETR, in the form of a UUID of version 4, that only these parts give.
#[must_use]
pub fn derived_uetr(parts: &[&[u8]]) -> String {
    let mut hash = hash_of(parts);
    hash[22] = hash[22] & 0x0f | 0x40;
    hash[24] = hash[24] & 0x3f | 0x80;
    [16..20, 20..22, 22..24, 24..26, 26..32].map(|group| hex(&hash[group])).join("-")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A central bank recognises a repeated instruction by these, so they never change.
    #[test]
    fn derived_ids_are_fixed_and_tell_parts_apart() {
        assert_eq!(derived_id(&[b"ab", b"c"]), "43ee655579de01ca739b3f95c1c2d3f4");
        assert_eq!(derived_uetr(&[b"ab", b"c"]), "6d353b2c-0df8-4806-8ea5-94506cdb2617");
        assert_ne!(derived_id(&[b"ab", b"c"]), derived_id(&[b"a", b"bc"]));
    }
}
