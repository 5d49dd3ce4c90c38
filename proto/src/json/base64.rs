//! Base64 as protobuf JSON writes it: the standard alphabet, with padding (RFC 4648, section 4).

const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

/// The value of each digit. Any other byte has all bits set.
static VALUES: [u32; 256] = {
    let mut values = [u32::MAX; 256];
    let mut value: u32 = 0;
    while value < 64 {
        values[DIGITS[value as usize] as usize] = value;
        value += 1;
    }
    values
};

/// The three bytes of four digits, behind a byte that is 0 only if all four are digits.
fn unpack(group: [u8; 4]) -> [u8; 4] {
    let value = |at: usize| VALUES[usize::from(group[at])];
    ((value(0) << 18) | (value(1) << 12) | (value(2) << 6) | value(3)).to_be_bytes()
}

/// None: the text has another form. Bits behind the last byte are ignored, as the generic reader does.
pub(super) fn decode(text: &[u8]) -> Option<Vec<u8>> {
    let (groups, []) = text.as_chunks::<4>() else { return None };
    let Some((last, whole)) = groups.split_last() else { return Some(Vec::new()) };
    let (last, last_bytes) = match *last {
        [first, second, b'=', b'='] => ([first, second, b'A', b'A'], 1),
        [first, second, third, b'='] => ([first, second, third, b'A'], 2),
        unpadded => (unpadded, 3),
    };
    let mut bytes = vec![0; whole.len() * 3 + last_bytes];
    let (front, back) = bytes.split_at_mut(whole.len() * 3);
    let [mut faults, last @ ..] = unpack(last);
    back.copy_from_slice(&last[..last_bytes]);
    for (group, place) in whole.iter().zip(front.as_chunks_mut::<3>().0) {
        let [fault, unpacked @ ..] = unpack(*group);
        faults |= fault;
        *place = unpacked;
    }
    (faults == 0).then_some(bytes)
}

pub(super) fn encode(bytes: &[u8], out: &mut Vec<u8>) {
    let pack = |[first, second, third]: [u8; 3]| {
        let bits = u32::from_be_bytes([0, first, second, third]) as usize;
        [DIGITS[bits >> 18], DIGITS[(bits >> 12) & 63], DIGITS[(bits >> 6) & 63], DIGITS[bits & 63]]
    };
    let (groups, rest) = bytes.as_chunks::<3>();
    let start = out.len();
    out.resize(start + 4 * groups.len(), 0);
    for (group, digits) in groups.iter().zip(out[start..].as_chunks_mut().0) {
        *digits = pack(*group);
    }
    if !rest.is_empty() {
        let mut group = [0; 3];
        group[..rest.len()].copy_from_slice(rest);
        let mut digits = pack(group);
        digits[rest.len() + 1..].fill(b'=');
        out.extend_from_slice(&digits);
    }
}
