//! Finds the host's address on its default route. A member advertises it when it is not told what
//! to advertise (etcd v3.5.17 `pkg/netutil/routes_linux.go` GetDefaultHost).
//!
//! The layouts and numbers are those of rtnetlink(7).

use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType};
use std::io;
use std::net::IpAddr;

/// The kernel sends no longer datagram.
const DATAGRAM_BYTES_MAX: usize = 64 * 1024;
/// Sizes of `nlmsghdr`, `rtmsg`, `ifaddrmsg` and `rtattr`.
const HEADER_BYTES: usize = 16;
const ROUTE_BYTES: usize = 12;
const ADDRESS_BYTES: usize = 8;
const ATTRIBUTE_BYTES: usize = 4;
const NLMSG_ERROR: u16 = 2;
const NLMSG_DONE: u16 = 3;
const RTM_GETADDR: u16 = 22;
const RTM_GETROUTE: u16 = 26;
const NLM_F_REQUEST: u16 = 1;
const NLM_F_DUMP: u16 = 0x300;
const RT_TABLE_MAIN: u8 = 254;
const RTA_OIF: u16 = 4;
const RTA_PREFSRC: u16 = 7;
const IFA_ADDRESS: u16 = 1;
const AF_UNSPEC: u8 = 0;
const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;

/// Returns the address, preferring IPv4, or `None` if there is no default route.
pub fn find() -> Option<IpAddr> {
    let routes = dump(RTM_GETROUTE, AF_UNSPEC, ROUTE_BYTES).ok()?;
    [AF_INET, AF_INET6].into_iter().find_map(|family| {
        source_address(&routes, family, || dump(RTM_GETADDR, family, ADDRESS_BYTES).ok())
    })
}

/// The default route's preferred source address, or else the first address of its interface.
fn source_address(
    routes: &[Vec<u8>],
    family: u8,
    addresses: impl FnOnce() -> Option<Vec<Vec<u8>>>,
) -> Option<IpAddr> {
    let is_default =
        |route: &&Vec<u8>| matches!(route[..], [of, 0, _, _, RT_TABLE_MAIN, ..] if of == family);
    // Of several the last one counts, as in etcd.
    let route = routes.iter().rfind(is_default)?.get(ROUTE_BYTES..)?;
    let interface = attribute(route, RTA_OIF)?;
    attribute(route, RTA_PREFSRC).and_then(ip).or_else(|| {
        let addresses = addresses()?;
        let first = addresses.iter().find(|it| it.get(4..ADDRESS_BYTES) == Some(interface))?;
        attribute(&first[ADDRESS_BYTES..], IFA_ADDRESS).and_then(ip)
    })
}

fn ip(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

/// The value of the first attribute of this type.
fn attribute(mut attributes: &[u8], wanted: u16) -> Option<&[u8]> {
    loop {
        let [a, b, c, d] = *attributes.first_chunk()?;
        let length = usize::from(u16::from_ne_bytes([a, b]));
        let value = attributes.get(ATTRIBUTE_BYTES..length)?;
        if u16::from_ne_bytes([c, d]) == wanted {
            return Some(value);
        }
        attributes = attributes.get(length.next_multiple_of(4)..)?;
    }
}

/// Requests a list from the kernel, and returns the payload of each message in it.
fn dump(kind: u16, family: u8, payload_bytes: usize) -> io::Result<Vec<Vec<u8>>> {
    // Protocol 0 is NETLINK_ROUTE.
    let socket = rustix::net::socket_with(
        AddressFamily::NETLINK,
        SocketType::RAW,
        SocketFlags::CLOEXEC,
        None,
    )?;
    let mut request = vec![0; HEADER_BYTES + payload_bytes];
    let length = request.len() as u32;
    request[..4].copy_from_slice(&length.to_ne_bytes());
    request[4..6].copy_from_slice(&kind.to_ne_bytes());
    request[6..8].copy_from_slice(&(NLM_F_REQUEST | NLM_F_DUMP).to_ne_bytes());
    request[HEADER_BYTES] = family;
    rustix::net::sendto(&socket, &request, SendFlags::empty(), &SocketAddrNetlink::new(0, 0))?;
    let (mut payloads, mut datagram) = (Vec::new(), vec![0; DATAGRAM_BYTES_MAX]);
    loop {
        let (received, _) = rustix::net::recv(&socket, &mut datagram[..], RecvFlags::empty())?;
        let mut rest = &datagram[..received];
        while let Some(&[a, b, c, d, e, f]) = rest.first_chunk() {
            let length = u32::from_ne_bytes([a, b, c, d]) as usize;
            match (u16::from_ne_bytes([e, f]), rest.get(HEADER_BYTES..length)) {
                (NLMSG_DONE, _) => return Ok(payloads),
                (NLMSG_ERROR, _) | (_, None) => return Err(io::ErrorKind::InvalidData.into()),
                (_, Some(payload)) => payloads.push(payload.to_vec()),
            }
            rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(head: &[u8], attributes: &[(u16, &[u8])]) -> Vec<u8> {
        let mut message = head.to_vec();
        for (kind, value) in attributes {
            message.extend(((ATTRIBUTE_BYTES + value.len()) as u16).to_ne_bytes());
            message.extend(kind.to_ne_bytes());
            message.extend(*value);
            message.resize(message.len().next_multiple_of(4), 0);
        }
        message
    }

    #[test]
    fn default_host_is_the_preferred_source_or_the_first_address_of_the_interface() {
        let route = |prefix_length, table, attributes: &[(u16, &[u8])]| {
            message(&[AF_INET, prefix_length, 0, 0, table, 0, 0, 0, 0, 0, 0, 0], attributes)
        };
        let address = |interface: u32, ip: &[u8]| {
            let head = [[AF_INET, 24, 0, 0], interface.to_ne_bytes()].concat();
            message(&head, &[(3, b"eth0\0"), (IFA_ADDRESS, ip)])
        };
        let addresses = || Some(vec![address(1, &[127, 0, 0, 1]), address(2, &[10, 0, 0, 2])]);
        let oif = (RTA_OIF, &2u32.to_ne_bytes()[..]);
        let preferred = [oif, (RTA_PREFSRC, &[10, 0, 0, 9])];
        let mut routes = vec![route(24, RT_TABLE_MAIN, &preferred), route(0, 7, &preferred)];
        assert_eq!(source_address(&routes, AF_INET, addresses), None);
        routes.push(route(0, RT_TABLE_MAIN, &[oif]));
        assert_eq!(source_address(&routes, AF_INET, addresses), Some([10, 0, 0, 2].into()));
        routes.push(route(0, RT_TABLE_MAIN, &preferred));
        assert_eq!(source_address(&routes, AF_INET, addresses), Some([10, 0, 0, 9].into()));
        assert_eq!(source_address(&routes, AF_INET6, addresses), None);
    }

    #[test]
    fn the_kernel_lists_the_loopback_address() {
        let addresses = dump(RTM_GETADDR, AF_INET, ADDRESS_BYTES).unwrap();
        let mut ips = addresses.iter().map(|it| attribute(&it[ADDRESS_BYTES..], IFA_ADDRESS));
        assert!(ips.any(|ip| ip == Some(&[127, 0, 0, 1])));
    }
}
