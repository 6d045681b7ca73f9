//! One query to one name server, as Go makes it (`net/dnsclient_unix.go` exchange, checkHeader).
//!
//! hickory encodes the messages. Its resolver is not used: it cannot dial an address with a zone,
//! and takes a referral for "no such host".

use hickory_resolver::proto::op::{Edns, Message, MessageType, Query, ResponseCode};
use hickory_resolver::proto::rr::RData;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};

/// The largest UDP response that is asked for, and read.
const DATAGRAM_BYTES_MAX: u16 = 1232;
/// The TC bit, in the third byte of a message.
const FLAG_TRUNCATED: u8 = 0x02;

/// The records of the queried type, none if the server says that there are none. After an error
/// the next server is to be asked. It has no timeout.
pub(crate) async fn query(server: SocketAddr, query: &Query, tcp: bool) -> io::Result<Vec<RData>> {
    let (mut request, mut edns) = (Message::query(), Edns::new());
    edns.set_max_payload(DATAGRAM_BYTES_MAX);
    request.metadata.recursion_desired = true;
    request.add_query(query.clone()).set_edns(edns);
    let datagram = if tcp { None } else { over_udp(server, &request).await? };
    let response = match datagram {
        Some(response) => response,
        None => over_tcp(server, &request).await?,
    };
    let header = response.metadata;
    let is_referral = !header.authoritative
        && !header.recursion_available
        && response.answers.is_empty()
        && response.additionals.is_empty();
    match header.response_code {
        ResponseCode::NXDomain => Ok(Vec::new()),
        ResponseCode::NoError if is_referral => Err(io::Error::other("lame referral")),
        ResponseCode::NoError => {
            let records = response.answers.into_iter().map(|record| record.data);
            Ok(records.filter(|data| data.record_type() == query.query_type()).collect())
        }
        _ => Err(io::Error::other("server misbehaving")),
    }
}

/// `None` unless `bytes` are the response to `request`.
fn response_to(request: &Message, bytes: &[u8]) -> Option<Message> {
    Message::from_vec(bytes).ok().filter(|response| {
        response.metadata.message_type == MessageType::Response
            && response.metadata.id == request.metadata.id
            && response.queries == request.queries
    })
}

/// `None` if the response is truncated.
async fn over_udp(server: SocketAddr, request: &Message) -> io::Result<Option<Message>> {
    let socket = match server {
        SocketAddr::V4(_) => UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).await?,
        SocketAddr::V6(_) => UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)).await?,
    };
    socket.connect(server).await?;
    socket.send(&request.to_vec().map_err(io::Error::other)?).await?;
    let mut buffer = vec![0; DATAGRAM_BYTES_MAX.into()];
    loop {
        let length = socket.recv(&mut buffer).await?;
        let datagram = &buffer[..length];
        // By the header alone, since a server may cut a record in two.
        if let [high, low, flags, ..] = *datagram
            && u16::from_be_bytes([high, low]) == request.metadata.id
            && flags & FLAG_TRUNCATED != 0
        {
            return Ok(None);
        }
        // Anything else may be forged, and the true response may still come.
        if let Some(response) = response_to(request, datagram) {
            return Ok(Some(response));
        }
    }
}

async fn over_tcp(server: SocketAddr, request: &Message) -> io::Result<Message> {
    let bytes = request.to_vec().map_err(io::Error::other)?;
    let length = u16::try_from(bytes.len()).map_err(io::Error::other)?;
    let mut stream = TcpStream::connect(server).await?;
    stream.write_all(&[&length.to_be_bytes()[..], &bytes].concat()).await?;
    let mut response = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut response).await?;
    response_to(request, &response).ok_or_else(|| io::Error::other("invalid DNS response"))
}
