//! `host:port` addresses in topologies.
//!
//! Invariant: an address that [`parse_address`] accepts can be appended to `http://` unchanged.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Splits `host:port`. IPv6 hosts are in brackets.
pub(super) fn parse_address(address: &str) -> Result<(&str, u16), String> {
    let wrong = || format!("{address:?} is not host:port");
    let (host, port) = address.rsplit_once(':').ok_or_else(wrong)?;
    let port: u16 = port.parse().map_err(|_| format!("{address:?} has no port from 1 to 65535"))?;
    if port == 0 {
        return Err(format!("{address:?} has no port from 1 to 65535"));
    }
    if let Some(inner) = host.strip_prefix('[') {
        let inner = inner.strip_suffix(']').ok_or_else(wrong)?;
        inner.parse::<Ipv6Addr>().map_err(|_| wrong())?;
        return Ok((host, port));
    }
    let ok = |c: char| c.is_ascii_alphanumeric() || c == '.' || c == '-' || c == '_';
    if host.is_empty() || !host.chars().all(ok) {
        return Err(wrong());
    }
    // Four numbers with dots must be a valid address; other names are left to the resolver.
    let numeric = host.chars().all(|c| c.is_ascii_digit() || c == '.');
    if numeric && host.parse::<Ipv4Addr>().is_err() {
        return Err(wrong());
    }
    Ok((host, port))
}

/// Whether an address can be reached only from its own machine: 127.0.0.0/8, `[::1]` or `localhost`.
pub fn is_loopback(address: &str) -> bool {
    let Ok((host, _)) = parse_address(address) else { return false };
    if host.eq_ignore_ascii_case("localhost") {
        return true;
    }
    host.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// The port of `host:port`.
pub fn port_of(address: &str) -> Option<u16> {
    parse_address(address).ok().map(|(_, port)| port)
}

/// Whether an address names no machine: `0.0.0.0` or `[::]`. A node can listen there, but nobody can be sent there.
pub fn is_unspecified(address: &str) -> bool {
    let Ok((host, _)) = parse_address(address) else { return false };
    host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_unspecified())
}

/// The address to hand out to a caller that has reached this machine at `dialled`. An unspecified host stands for this machine, so the
/// caller's name for it takes its place. Empty: there is none.
pub fn reachable_from(address: &str, dialled: &str) -> String {
    if !is_unspecified(address) {
        return address.to_owned();
    }
    let (Ok((_, port)), Ok((host, _))) = (parse_address(address), parse_address(dialled)) else {
        return String::new();
    };
    match host {
        // Only a caller on this machine gets anywhere by dialling it.
        "0.0.0.0" => format!("127.0.0.1:{port}"),
        _ if is_unspecified(dialled) => format!("[::1]:{port}"),
        _ => format!("{host}:{port}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unspecified_address_is_never_handed_out() {
        let rows = [
            ("10.0.0.1:7201", "a1.example:1", "10.0.0.1:7201"),
            ("0.0.0.0:7201", "a1.example:1", "a1.example:7201"),
            ("[::]:7201", "[fd00::1]:1", "[fd00::1]:7201"),
            ("[0:0::0]:7201", "10.0.0.1:1", "10.0.0.1:7201"),
            ("[::ffff:0.0.0.0]:7201", "10.0.0.1:1", "10.0.0.1:7201"),
            ("0.0.0.0:7201", "0.0.0.0:7201", "127.0.0.1:7201"),
            ("[::]:7201", "[::]:7201", "[::1]:7201"),
            ("0.0.0.0:7201", "", ""),
        ];
        for (address, dialled, expected) in rows {
            assert_eq!(reachable_from(address, dialled), expected, "{address} by {dialled}");
        }
    }
}
