//! The host of an ACL: all hosts, one address, or a range in CIDR notation.

use core::net::IpAddr;

use ipnet::IpNet;

use super::WILDCARD;

/// The addresses of a host such as `10.0.0.0/8`; `None` if it is not a valid range.
///
/// A denial that Kafka has stored must hold here too, so Java's spellings are valid: leading zeros,
/// and brackets or a zone in IPv6. As in Kafka, an IPv4 range cannot be written as IPv6.
pub fn host_range(host: &str) -> Option<IpNet> {
    let (address, bits) = host.split_once('/')?;
    let address = address.parse().ok().or_else(|| java_address(address))?;
    let is_valid = match address {
        IpAddr::V4(_) => bits.len() <= 2 && bits.bytes().all(|it| it.is_ascii_digit()),
        IpAddr::V6(address) => address.to_ipv4_mapped().is_none(),
    };
    let bits = bits.parse::<i32>().ok().filter(|_| is_valid)?;
    IpNet::new(address, bits.try_into().ok()?).ok()
}

#[cold]
fn java_address(text: &str) -> Option<IpAddr> {
    let bare = if text.contains(':') {
        let inside = text.strip_prefix('[').and_then(|it| it.strip_suffix(']')).unwrap_or(text);
        inside.split_once('%').filter(|(_, zone)| !zone.is_empty()).map_or(inside, |it| it.0)
    } else {
        text.split('.').all(|part| part.len() <= 3).then_some(text)?
    };
    let parts = bare.split_inclusive([':', '.']).map(without_leading_zeros);
    parts.collect::<String>().parse().ok()
}

fn without_leading_zeros(mut number: &str) -> &str {
    while matches!(number.as_bytes(), [b'0', next, ..] if next.is_ascii_hexdigit()) {
        number = &number[1..];
    }
    number
}

/// The first address of a host, and the first after it. Together with the lowest address of each
/// family, those of all ACLs stand for every client that the ACLs can tell apart.
pub fn host_bounds(host: &str) -> impl Iterator<Item = IpAddr> {
    let single = || host.parse().ok().map(|it: IpAddr| it.to_canonical().into());
    host_range(host).or_else(single).into_iter().flat_map(|range| {
        let after = match range.broadcast() {
            IpAddr::V4(last) => IpAddr::V4(last.to_bits().saturating_add(1).into()),
            IpAddr::V6(last) => IpAddr::V6(last.to_bits().saturating_add(1).into()),
        };
        [range.network(), after]
    })
}

pub(super) fn includes(host: &str, client: IpAddr) -> bool {
    host == WILDCARD
        || host.parse().is_ok_and(|it: IpAddr| it.to_canonical() == client)
        || host_range(host).is_some_and(|range| range.contains(&client))
}
