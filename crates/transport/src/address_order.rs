//! Which of a host's addresses comes first: the order of RFC 6724, section 6, without the rules
//! that need to know more of an interface than its address, as in Go (`net/addrselect.go`).

use std::cmp::Reverse;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

/// Prefix, its length, precedence and label (RFC 6724, section 2.1), the longest that fit first.
const POLICIES: [(Ipv6Addr, u32, u8, u8); 9] = [
    (Ipv6Addr::LOCALHOST, 128, 50, 0),
    (Ipv6Addr::new(0, 0, 0, 0, 0, 0xffff, 0, 0), 96, 35, 4),
    (Ipv6Addr::UNSPECIFIED, 96, 1, 3),
    (Ipv6Addr::new(0x2001, 0, 0, 0, 0, 0, 0, 0), 32, 5, 5),
    (Ipv6Addr::new(0x2002, 0, 0, 0, 0, 0, 0, 0), 16, 30, 2),
    (Ipv6Addr::new(0x3ffe, 0, 0, 0, 0, 0, 0, 0), 16, 1, 12),
    (Ipv6Addr::new(0xfec0, 0, 0, 0, 0, 0, 0, 0), 10, 1, 11),
    (Ipv6Addr::new(0xfc00, 0, 0, 0, 0, 0, 0, 0), 7, 3, 13),
    (Ipv6Addr::UNSPECIFIED, 0, 40, 1),
];
/// Scopes, as multicast addresses number them.
const LINK: u8 = 2;
const SITE: u8 = 5;
const GLOBAL: u8 = 14;
/// Bits of an address that name its network.
const NETWORK_BITS: u32 = 64;

fn mapped(address: IpAddr) -> Ipv6Addr {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped(),
        IpAddr::V6(address) => address,
    }
}

fn common_bits(a: Ipv6Addr, b: Ipv6Addr) -> u32 {
    (a.to_bits() ^ b.to_bits()).leading_zeros()
}

/// Precedence and label.
fn policy(address: IpAddr) -> (u8, u8) {
    let address = mapped(address);
    let fits =
        |(prefix, bits, ..): &&(Ipv6Addr, u32, u8, u8)| common_bits(*prefix, address) >= *bits;
    POLICIES.iter().find(fits).map_or((0, 0), |(_, _, precedence, label)| (*precedence, *label))
}

/// How far an address reaches: from a link to everywhere (RFC 4291, section 2.7; RFC 6724, section
/// 3.1).
fn scope(address: IpAddr) -> u8 {
    match address {
        IpAddr::V4(address) if address.is_loopback() || address.is_link_local() => LINK,
        IpAddr::V6(address) if address.is_multicast() => address.octets()[1] & 0xf,
        IpAddr::V6(address) if address.is_loopback() || address.is_unicast_link_local() => LINK,
        IpAddr::V6(address) if address.segments()[0] & 0xffc0 == 0xfec0 => SITE,
        _ => GLOBAL,
    }
}

/// The own address from which another would be reached, if there is a way. Nothing is sent.
fn source(to: &SocketAddr) -> Option<IpAddr> {
    let any: IpAddr = match to {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(to).ok()?;
    socket.local_addr().ok().map(|address| address.ip())
}

/// Puts the address to be tried first at the front; equal ones stay as they are.
pub fn sort(addresses: &mut [SocketAddr]) {
    if addresses.len() > 1 {
        sort_by(addresses, source);
    }
}

fn sort_by(addresses: &mut [SocketAddr], source: impl Fn(&SocketAddr) -> Option<IpAddr>) {
    addresses.sort_by_cached_key(|address| {
        let (to, from) = (address.ip(), source(address));
        let (precedence, label) = policy(to);
        let rules = from.map(|from| {
            let near = match (to, from) {
                (IpAddr::V6(to), IpAddr::V6(from)) => common_bits(to, from).min(NETWORK_BITS),
                _ => 0,
            };
            let fits = (scope(to) == scope(from), label == policy(from).1);
            (Reverse(fits), Reverse(precedence), scope(to), Reverse(near))
        });
        (from.is_none(), rules)
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The order of addresses for a host with these own ones, which reach what is of their family.
    fn order(own: &[&str], addresses: &[&str]) -> Vec<String> {
        let own: Vec<IpAddr> = own.iter().map(|address| address.parse().unwrap()).collect();
        let parse = |address: &&str| SocketAddr::new(address.parse().unwrap(), 7);
        let mut addresses: Vec<SocketAddr> = addresses.iter().map(parse).collect();
        sort_by(&mut addresses, |to| {
            let fits = |from: &&IpAddr| from.is_ipv4() == to.is_ipv4();
            own.iter()
                .filter(fits)
                .max_by_key(|from| common_bits(mapped(**from), mapped(to.ip())))
                .copied()
        });
        addresses.iter().map(|address| address.ip().to_string()).collect()
    }

    #[test]
    fn who_can_be_reached_comes_first_and_then_public_ipv6() {
        let both = ["2001:db8::5", "10.0.0.5"];
        let turned = ["10.0.0.5", "2001:db8::5"];
        assert_eq!(order(&["10.0.0.1"], &both), turned);
        assert_eq!(order(&["10.0.0.1", "2001:db8::1"], &turned), both);
        // Private IPv6 comes behind IPv4, as does a way through a tunnel.
        assert_eq!(
            order(&["10.0.0.1", "fd00::1"], &["fd00::5", "10.0.0.5"]),
            ["10.0.0.5", "fd00::5"]
        );
        assert_eq!(
            order(&["10.0.0.1", "2002::1"], &["2002::5", "10.0.0.5"]),
            ["10.0.0.5", "2002::5"]
        );
        assert_eq!(order(&["127.0.0.1", "::1"], &["127.0.0.1", "::1"]), ["::1", "127.0.0.1"]);
    }

    #[test]
    fn of_one_family_the_nearest_comes_first() {
        let own = ["2001:db8:1::1", "fe80::1"];
        assert_eq!(
            order(&own, &["2001:db8:2::5", "2001:db8:1::5", "fe80::5"]),
            ["fe80::5", "2001:db8:1::5", "2001:db8:2::5"]
        );
        assert_eq!(order(&["10.0.0.1"], &["10.9.0.1", "10.0.0.2"]), ["10.9.0.1", "10.0.0.2"]);
        assert_eq!(order(&[], &["10.0.0.2", "fe80::5"]), ["10.0.0.2", "fe80::5"]);
    }
}
