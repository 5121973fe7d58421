//! The RMCP header and the RMCP+ session header (IPMI 2.0, sections 13.1 and 13.6).

/// Size limit for datagrams, in bytes. It is generous: valid datagrams have at most 88 bytes.
pub(crate) const MAX_DATAGRAM: usize = 1024;

/// RMCP version 1.0, the first byte of the RMCP header (IPMI 2.0, table 13-8).
const RMCP_VERSION: u8 = 0x06;
const RMCP_NO_ACK: u8 = 0xff;
const RMCP_CLASS_IPMI: u8 = 0x07;
/// Authentication type "RMCP+" (IPMI 2.0, table 13-8).
const FORMAT_RMCP_PLUS: u8 = 0x06;

/// The length of the RMCP header in bytes. The authentication code covers everything after it.
pub(crate) const RMCP_LEN: usize = 4;

/// The payload type of an encrypted and authenticated IPMI message. A session accepts no other.
pub(crate) const SECURED_IPMI: u8 = 0xc0;

/// Payload types of the session setup (IPMI 2.0, table 13-16). Their "encrypted" and "authenticated" bits are
/// clear.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum SetupPayload {
    OpenRequest = 0x10,
    OpenResponse = 0x11,
    Rakp1 = 0x12,
    Rakp2 = 0x13,
    Rakp3 = 0x14,
    Rakp4 = 0x15,
}

/// Why a datagram was dropped.
///
/// The client neither answers a dropped datagram nor changes its own state. The reason is used in the log and
/// in timeout errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DropReason {
    #[error("it came from another address or port")]
    Sender,
    #[error("it is larger than 1024 bytes")]
    TooLong,
    #[error("it is too short")]
    TooShort,
    #[error("it is not RMCP+")]
    NotRmcpPlus,
    #[error("it is not the expected message")]
    OtherMessage,
    #[error("it answers an earlier step")]
    EarlierStep,
    #[error("it is not both authenticated and encrypted")]
    NotSecured,
    #[error("it carries another session id")]
    SessionId,
    #[error("it carries another message tag")]
    Tag,
    #[error("its lengths do not add up")]
    Lengths,
    #[error("its integrity code is wrong")]
    Code,
    #[error("its integrity trailer is malformed")]
    Trailer,
    #[error("its sequence number was used or is too far ahead")]
    Sequence,
    #[error("its confidentiality padding is malformed")]
    Padding,
    #[error("its message is malformed")]
    Message,
    #[error("it does not answer the outstanding request")]
    OtherRequest,
    #[error("nothing was asked")]
    Unsolicited,
}

/// The header fields of a packet, and the bytes after the header.
pub(crate) struct Framed<'a> {
    pub(crate) payload_type: u8,
    pub(crate) session_id: [u8; 4],
    pub(crate) sequence: u32,
    pub(crate) payload_len: usize,
    /// The payload and, in a session, the trailer.
    pub(crate) rest: &'a [u8],
}

/// Takes `N` bytes from the front. If there are fewer, returns `TooShort` and takes none.
pub(crate) fn take<const N: usize>(bytes: &mut &[u8]) -> Result<[u8; N], DropReason> {
    let (head, tail) = bytes.split_first_chunk::<N>().ok_or(DropReason::TooShort)?;
    *bytes = tail;
    Ok(*head)
}

/// Parses the RMCP header and the RMCP+ session header.
///
/// The reserved and sequence bytes of the RMCP header are ignored: they are unused and unauthenticated.
pub(crate) fn parse(datagram: &[u8]) -> Result<Framed<'_>, DropReason> {
    if datagram.len() > MAX_DATAGRAM {
        return Err(DropReason::TooLong);
    }
    let mut rest = datagram;
    let [version, _reserved, _sequence, class] = take(&mut rest)?;
    let [format, payload_type] = take(&mut rest)?;
    if version != RMCP_VERSION || class != RMCP_CLASS_IPMI || format != FORMAT_RMCP_PLUS {
        return Err(DropReason::NotRmcpPlus);
    }
    let session_id = take(&mut rest)?;
    let sequence = u32::from_le_bytes(take(&mut rest)?);
    let payload_len = usize::from(u16::from_le_bytes(take(&mut rest)?));
    Ok(Framed { payload_type, session_id, sequence, payload_len, rest })
}

/// Returns the payload of a setup message.
///
/// The session id and the sequence number must be 0, and no bytes may follow the payload.
pub(crate) fn parse_setup<'a>(framed: &Framed<'a>) -> Result<&'a [u8], DropReason> {
    if framed.session_id != [0; 4] || framed.sequence != 0 {
        return Err(DropReason::SessionId);
    }
    if framed.payload_len != framed.rest.len() {
        return Err(DropReason::Lengths);
    }
    Ok(framed.rest)
}

/// Builds a packet from header fields and a payload of at most 65,535 bytes. Our payloads are under 100
/// bytes.
pub(crate) fn build(payload_type: u8, session_id: [u8; 4], sequence: u32, payload: &[u8]) -> Vec<u8> {
    let mut packet = Vec::with_capacity(16 + payload.len() + 32);
    packet.extend([RMCP_VERSION, 0, RMCP_NO_ACK, RMCP_CLASS_IPMI, FORMAT_RMCP_PLUS, payload_type]);
    packet.extend(session_id);
    packet.extend(sequence.to_le_bytes());
    packet.extend(u16::try_from(payload.len()).unwrap_or(u16::MAX).to_le_bytes());
    packet.extend(payload);
    packet
}

/// Builds a packet of the RMCP+ session handshake.
pub(crate) fn build_setup(message: SetupPayload, payload: &[u8]) -> Vec<u8> {
    build(message as u8, [0; 4], 0, payload)
}
