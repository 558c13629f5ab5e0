//! The handshake, which checks node ids, cluster id and protocol versions. Either side may refuse,
//! with a readable reason.

use std::time::{Duration, Instant};

use bytes::Bytes;
use consensus::{GroupId, NodeId};
use parking_lot::Mutex;

use crate::connection::{self, Channel, ConnectionError};
use crate::frame::{self, Frame, FrameError, Kind};
use crate::opening::Opened;
use crate::wire::{self, Purpose};
use crate::{ClusterId, PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN, PeerAddress, codec};

/// This node's identity, as sent in the handshake.
#[derive(Debug)]
pub struct Identity {
    pub cluster_id: ClusterId,
    pub node_id: NodeId,
    pub feature_level: u32,
    pub address: Mutex<PeerAddress>,
}

/// The dialer's identity, as received in the handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerIntroduction {
    pub node_id: NodeId,
    pub purpose: Purpose,
    pub feature_level: u32,
    pub address: PeerAddress,
}

/// The acceptor's capabilities, as received in the handshake.
#[derive(Clone, Copy, Debug)]
pub struct Capabilities {
    pub feature_level: u32,
    pub accepts_compression: bool,
}

/// Runs the dialer's half of the handshake on a newly opened connection.
pub fn dialler(
    opened: &mut Opened,
    address: &PeerAddress,
    identity: &Identity,
    expected: NodeId,
    purpose: Purpose,
    timeout: Duration,
) -> Result<Capabilities, ConnectionError> {
    let hello = wire::Hello {
        cluster_id: Bytes::copy_from_slice(&identity.cluster_id),
        node_id: identity.node_id.0,
        version_min: PROTOCOL_VERSION_MIN,
        version_max: PROTOCOL_VERSION_MAX,
        feature_level: identity.feature_level,
        expected_node_id: expected.0,
        purpose: purpose.into(),
        peer_address: identity.address.lock().0.clone(),
    };
    send(&opened.channel, Kind::Hello, &hello)?;
    let answer = opened.reader.next_before(Instant::now() + timeout)?;
    match answer.kind {
        Kind::HelloReply => {
            let reply: wire::HelloReply = codec::decode_body(Kind::HelloReply, answer.body)?;
            validate_reply(&reply, address, identity, expected)
        }
        Kind::Refused => Err(refusal(answer, address, identity)),
        found => Err(FrameError::Unexpected {
            found,
            expected: "a hello response",
        }
        .into()),
    }
}

/// Runs the acceptor's half: answers the `Hello` frame, or refuses and returns the reason.
pub fn acceptor(
    channel: &Channel,
    opening: Frame,
    identity: &Identity,
) -> Result<PeerIntroduction, ConnectionError> {
    let hello: wire::Hello = codec::decode_body(Kind::Hello, opening.body)?;
    match validate_hello(&hello, identity) {
        Ok((introduced, version)) => {
            let reply = wire::HelloReply {
                cluster_id: Bytes::copy_from_slice(&identity.cluster_id),
                node_id: identity.node_id.0,
                version,
                feature_level: identity.feature_level,
                accepts_compression: true,
            };
            send(channel, Kind::HelloReply, &reply)?;
            Ok(introduced)
        }
        Err(refused) => {
            send(channel, Kind::Refused, &refused)?;
            connection::close_after_refusal(channel.stream());
            Err(ConnectionError::Refused(refused.reason))
        }
    }
}

/// Writes one frame that belongs to no Raft group.
pub fn send(
    channel: &Channel,
    kind: Kind,
    message: &impl prost::Message,
) -> Result<(), ConnectionError> {
    let mut buffer = Vec::new();
    frame::encode(&mut buffer, kind, GroupId(0), |body| {
        codec::encode_body(body, message)
    });
    Ok(channel.write_all(&buffer)?)
}

/// Sends a `Refused` frame with `reason`.
pub fn refuse(channel: &Channel, reason: String) -> Result<(), ConnectionError> {
    send(
        channel,
        Kind::Refused,
        &wire::Refused {
            reason,
            cluster_id: None,
        },
    )
}

/// Converts a `Refused` frame to an error.
pub fn refusal(frame: Frame, address: &PeerAddress, identity: &Identity) -> ConnectionError {
    match codec::decode_body::<wire::Refused>(Kind::Refused, frame.body) {
        Ok(refused) => match refused.cluster_id {
            Some(theirs) if *theirs != identity.cluster_id => {
                ConnectionError::Refused(foreign_cluster(address, &theirs, &identity.cluster_id))
            }
            _ => ConnectionError::Refused(refused.reason),
        },
        Err(error) => error.into(),
    }
}

fn validate_hello(
    hello: &wire::Hello,
    identity: &Identity,
) -> Result<(PeerIntroduction, u32), wire::Refused> {
    let refused = |reason: String| wire::Refused {
        reason,
        cluster_id: None,
    };
    if *hello.cluster_id != identity.cluster_id {
        return Err(wire::Refused {
            reason: format!(
                "this node belongs to another cluster (theirs {}, ours {})",
                hexadecimal(&hello.cluster_id),
                hexadecimal(&identity.cluster_id)
            ),
            cluster_id: Some(Bytes::copy_from_slice(&identity.cluster_id)),
        });
    }
    if hello.expected_node_id != identity.node_id.0 {
        return Err(refused(format!(
            "this is node {}, not node {}; the member's peer address is out of date",
            identity.node_id.0, hello.expected_node_id
        )));
    }
    if hello.node_id == identity.node_id.0 {
        return Err(refused(format!(
            "duplicate node id {}; was its data directory copied to another machine?",
            hello.node_id
        )));
    }
    let version = hello.version_max.min(PROTOCOL_VERSION_MAX);
    if version < hello.version_min.max(PROTOCOL_VERSION_MIN) {
        return Err(refused(format!(
            "no peer protocol version in common (theirs {} to {}, ours {PROTOCOL_VERSION_MIN} to {PROTOCOL_VERSION_MAX}); \
             upgrade one version at a time",
            hello.version_min, hello.version_max
        )));
    }
    let purpose = match hello.purpose() {
        Purpose::Unknown => {
            return Err(refused("unknown connection purpose".to_owned()));
        }
        purpose => purpose,
    };
    let introduced = PeerIntroduction {
        node_id: NodeId(hello.node_id),
        purpose,
        feature_level: hello.feature_level,
        address: PeerAddress(hello.peer_address.clone()),
    };
    Ok((introduced, version))
}

fn validate_reply(
    reply: &wire::HelloReply,
    address: &PeerAddress,
    identity: &Identity,
    expected: NodeId,
) -> Result<Capabilities, ConnectionError> {
    if *reply.cluster_id != identity.cluster_id {
        let reason = foreign_cluster(address, &reply.cluster_id, &identity.cluster_id);
        return Err(ConnectionError::Refused(reason));
    }
    if reply.node_id != expected.0 {
        let reason = format!(
            "peer {address} is node {}, not node {}",
            reply.node_id, expected.0
        );
        return Err(ConnectionError::Refused(reason));
    }
    if !(PROTOCOL_VERSION_MIN..=PROTOCOL_VERSION_MAX).contains(&reply.version) {
        let reason = format!(
            "peer {address} chose protocol version {}, which was not offered",
            reply.version
        );
        return Err(ConnectionError::Refused(reason));
    }
    Ok(Capabilities {
        feature_level: reply.feature_level,
        accepts_compression: reply.accepts_compression,
    })
}

fn foreign_cluster(address: &PeerAddress, theirs: &[u8], ours: &[u8]) -> String {
    format!(
        "peer {address} belongs to another cluster (theirs {}, ours {})",
        hexadecimal(theirs),
        hexadecimal(ours)
    )
}

fn hexadecimal(bytes: &[u8]) -> String {
    hex::encode(&bytes[..bytes.len().min(16)])
}
