//! Parses an IP address that is given in place of a host name.

use std::net::{IpAddr, SocketAddr, SocketAddrV6};

/// An address as it stands, with the zone of a link-local one by name or number.
pub(crate) fn literal(host: &str, port: u16) -> Option<SocketAddr> {
    let Some((address, zone)) = host.split_once('%') else {
        let address = host.parse::<IpAddr>().ok()?;
        // An IPv4 address may be written as IPv6.
        return Some((address.to_canonical(), port).into());
    };
    let index = || std::fs::read_to_string(format!("/sys/class/net/{zone}/ifindex")).ok();
    let scope = zone.parse().ok().or_else(|| index()?.trim().parse().ok())?;
    Some(SocketAddrV6::new(address.parse().ok()?, port, 0, scope).into())
}
