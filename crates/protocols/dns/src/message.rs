//! DNS messages: parses queries, and assembles responses within the limits of their transport.

use std::sync::Arc;

use hickory_proto::{
    op::{Header, MessageType, OpCode, Query, ResponseCode},
    rr::{Name, RecordType},
    serialize::binary::{BinDecodable as _, BinDecoder},
};

use super::{QUERY_LEN_MAX, records::Records};

/// The longest response over UDP to a client that states no length (RFC 1035).
const UDP_LEN_MIN: u16 = 512;

/// The longest response over UDP. Most clients state less, which avoids fragments on long paths.
const UDP_LEN_MAX: u16 = 8_192;

/// The longest response over TCP. A resolver that passes it on can add an alias and options within 65,535 bytes.
const TCP_LEN_MAX: u16 = 64_000;

/// The lengths of the header, of the type and the class of a question, and of an OPT record without options.
pub(crate) const HEADER_LEN: usize = 12;
const QUESTION_FIELDS_LEN: usize = 4;
const OPT_LEN: usize = 11;

/// Flags in the third byte of the header. A response repeats the operation and the flag RD.
const RESPONSE: u8 = 0x80;
const AUTHORITATIVE: u8 = 0x04;
const TRUNCATED: u8 = 0x02;
const REPEATED: u8 = 0x79;

/// The flag CD in the fourth byte, and the flag DO in the OPT record. A response repeats both (RFC 4035, RFC 3225).
const CHECKING_DISABLED: u8 = 0x10;
const DNSSEC_OK: u8 = 0x80;

/// The protocol that carries a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Transport {
    Udp,
    Tcp,
}

/// A query with one question.
#[derive(Debug)]
pub(crate) struct Request<'a> {
    /// The whole message.
    pub(crate) bytes: &'a [u8],
    pub(crate) query: Query,
    /// The flag RD. Resolvers that follow delegations themselves do not set it.
    pub(crate) wants_recursion: bool,
    envelope: Envelope<'a>,
}

/// The parts of a query that determine the form of its response.
#[derive(Debug)]
struct Envelope<'a> {
    /// The header and the question, as the client has sent them. Only the header if there is no valid question.
    head: &'a [u8],
    edns: Option<Edns>,
    transport: Transport,
}

/// The fields of an OPT record (RFC 6891).
#[derive(Debug, Clone, Copy)]
struct Edns {
    udp_len_max: u16,
    version: u8,
    flags: u8,
}

/// A message that is not a valid query.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Rejected {
    /// With this response.
    Response(Vec<u8>),
    /// Without a response, because it is a response itself, or too short.
    Silence,
}

/// The content of a response.
#[derive(Debug, Default)]
pub(crate) struct Answer {
    pub(crate) code: ResponseCode,
    /// The records, if this member is an authority for the name.
    pub(crate) records: Option<Arc<Records>>,
    /// The encoded SOA record of a response without answers, or nothing.
    pub(crate) authority: Vec<u8>,
}

// === impl Request ===

impl<'a> Request<'a> {
    pub(crate) fn parse(bytes: &'a [u8], transport: Transport) -> Result<Self, Rejected> {
        let mut decoder = BinDecoder::new(bytes);
        let header = Header::read(&mut decoder).map_err(|_| Rejected::Silence)?;
        if header.message_type != MessageType::Query {
            return Err(Rejected::Silence);
        }
        let mut envelope = Envelope {
            head: &bytes[..HEADER_LEN],
            edns: None,
            transport,
        };
        let query = envelope.read(&header, &mut decoder);
        let code = match query {
            _ if header.op_code != OpCode::Query => ResponseCode::NotImp,
            _ if envelope.edns.is_some_and(|edns| edns.version > 0) => ResponseCode::BADVERS,
            Some(query) => {
                return Ok(Self {
                    bytes,
                    query,
                    wants_recursion: header.recursion_desired,
                    envelope,
                });
            }
            None => ResponseCode::FormErr,
        };
        Err(Rejected::Response(envelope.respond(&code.into(), 0)))
    }

    /// The encoded question, with its name in lower case.
    pub(crate) fn key(&self) -> Vec<u8> {
        let mut key = self.envelope.head[HEADER_LEN..].to_vec();
        let name_len = key.len() - QUESTION_FIELDS_LEN;
        // The lengths of labels are below the codes of letters.
        key[..name_len].make_ascii_lowercase();
        key
    }

    pub(crate) fn transport(&self) -> Transport {
        self.envelope.transport
    }

    /// The response with as many records as fit. The random number `draw` selects the first one.
    pub(crate) fn respond(&self, answer: &Answer, draw: usize) -> Vec<u8> {
        self.envelope.respond(answer, draw)
    }
}

// === impl Envelope ===

impl<'a> Envelope<'a> {
    /// Reads the rest of a message, and returns its only question. None if it is malformed.
    ///
    /// The data of records are skipped, so that no client reaches the decoders of their many types.
    fn read(&mut self, header: &Header, decoder: &mut BinDecoder<'a>) -> Option<Query> {
        let counts = header.counts;
        let mut question = None;
        for _ in 0..counts.queries {
            let query = Query::read(decoder).ok()?;
            let name_len = query.name().iter().map(|label| label.len() + 1).sum::<usize>() + 1;
            // Answers refer to this name, so that it must not be a pointer into the header.
            if counts.queries == 1 && decoder.index() == HEADER_LEN + name_len + QUESTION_FIELDS_LEN {
                self.head = decoder.slice_from(0).ok()?;
                question = Some(query);
            }
        }
        let first_additional = usize::from(counts.answers) + usize::from(counts.authorities);
        for index in 0..first_additional + usize::from(counts.additionals) {
            let name = Name::read(decoder).ok()?;
            let kind = RecordType::from(decoder.read_u16().ok()?.unverified());
            let udp_len_max = decoder.read_u16().ok()?.unverified();
            let [_, version, flags, _] = decoder.read_u32().ok()?.unverified().to_be_bytes();
            let data = read_data(decoder)?;
            if kind != RecordType::OPT {
                continue;
            }
            let earlier = self.edns.replace(Edns {
                udp_len_max,
                version,
                flags,
            });
            if earlier.is_some() || index < first_additional || !name.is_root() {
                return None;
            }
            let mut options = BinDecoder::new(data);
            while !options.is_empty() {
                options.read_u16().ok()?;
                read_data(&mut options)?;
            }
        }
        question
    }

    /// The longest response that the client accepts.
    fn len_max(&self) -> u16 {
        let stated = self.edns.map_or(0, |edns| edns.udp_len_max);
        match self.transport {
            Transport::Udp => stated.clamp(UDP_LEN_MIN, UDP_LEN_MAX),
            Transport::Tcp => TCP_LEN_MAX,
        }
    }

    fn respond(&self, answer: &Answer, draw: usize) -> Vec<u8> {
        let len_max = usize::from(self.len_max()) - self.edns.map_or(0, |_| OPT_LEN);
        let records = answer.records.as_deref();
        let expected = self.head.len() + records.map_or(0, Records::encoded_len) + answer.authority.len();
        let mut bytes = Vec::with_capacity(expected.min(len_max) + OPT_LEN);
        bytes.extend_from_slice(self.head);
        let written = records.map(|records| records.write(&mut bytes, len_max, draw));
        let written = written.unwrap_or_default();
        // The longest question and an SOA record fit into 512 bytes.
        bytes.extend_from_slice(&answer.authority);
        if let Some(edns) = self.edns {
            edns.write(&mut bytes, QUERY_LEN_MAX, answer.code.high());
        }
        bytes[2] = bytes[2] & REPEATED | RESPONSE;
        if records.is_some() {
            bytes[2] |= AUTHORITATIVE;
        }
        // The flag tells the client to use TCP. Resolvers drop a response over TCP that has it.
        if written.lacks_answers && self.transport == Transport::Udp {
            bytes[2] |= TRUNCATED;
        }
        bytes[3] = bytes[3] & CHECKING_DISABLED | answer.code.low();
        let counts = [
            u16::from(self.head.len() > HEADER_LEN),
            written.answers,
            u16::from(!answer.authority.is_empty()),
            written.additionals + u16::from(self.edns.is_some()),
        ];
        bytes[4..HEADER_LEN].copy_from_slice(counts.map(u16::to_be_bytes).as_flattened());
        bytes
    }
}

/// Reads a length, and that many bytes.
fn read_data<'a>(decoder: &mut BinDecoder<'a>) -> Option<&'a [u8]> {
    let len = decoder.read_u16().ok()?.unverified();
    Some(decoder.read_slice(len.into()).ok()?.unverified())
}

// === impl Edns ===

impl Edns {
    /// Appends an OPT record without options.
    fn write(self, bytes: &mut Vec<u8>, len_max: u16, high_code: u8) {
        bytes.push(0);
        bytes.extend(u16::from(RecordType::OPT).to_be_bytes());
        bytes.extend(len_max.to_be_bytes());
        bytes.extend([high_code, 0, self.flags & DNSSEC_OK, 0, 0, 0]);
    }
}

// === impl Answer ===

impl From<ResponseCode> for Answer {
    fn from(code: ResponseCode) -> Self {
        Self {
            code,
            ..Self::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use hickory_proto::op::{Edns, Message};
    use proptest::prelude::*;
    use quorate_fuzz::Fuzz;

    use super::*;

    fn query(edns: Option<u16>) -> Message {
        let mut message = Message::new(7, MessageType::Query, OpCode::Query);
        message.metadata.recursion_desired = true;
        let name = Name::from_ascii("wEb.service.quorate.").unwrap();
        message.add_query(Query::query(name, RecordType::A));
        message.edns = edns.map(|len| {
            let mut edns = Edns::new();
            edns.set_max_payload(len).set_dnssec_ok(true);
            edns
        });
        message
    }

    /// An answer with this number of addresses.
    fn answer(count: u32) -> Answer {
        let mut records = Records::new(5);
        (0..count).for_each(|number| records.add_address(number.to_be_bytes().into()));
        Answer {
            records: Some(records.into()),
            ..Answer::default()
        }
    }

    /// The length of the response, and its content.
    fn response(message: &Message, transport: Transport, count: u32) -> (usize, Message) {
        let query = message.to_vec().unwrap();
        let bytes = Request::parse(&query, transport).unwrap().respond(&answer(count), 7);
        (bytes.len(), Message::from_vec(&bytes).unwrap())
    }

    #[test]
    fn response_repeats_the_question_and_its_flags() {
        let (_, plain) = response(&query(None), Transport::Udp, 1);
        assert_eq!(plain.answers[0].name.to_ascii(), "wEb.service.quorate.");
        assert_eq!((plain.queries, plain.edns), (query(None).queries, None));
        let metadata = plain.metadata;
        assert_eq!((metadata.id, metadata.message_type), (7, MessageType::Response));
        assert!(metadata.authoritative && metadata.recursion_desired && !metadata.recursion_available);
        let (_, extended) = response(&query(Some(1_232)), Transport::Udp, 1);
        assert!(extended.edns.unwrap().flags().dnssec_ok);
    }

    #[test]
    fn long_response_is_shortened_and_has_the_truncation_flag_only_over_udp() {
        for (transport, edns, len_max) in [
            (Transport::Udp, None, 512),
            (Transport::Udp, Some(100), 512),
            (Transport::Udp, Some(1_232), 1_232),
            (Transport::Udp, Some(u16::MAX), 8_192),
            (Transport::Tcp, Some(1_232), 64_000),
        ] {
            let (len, response) = response(&query(edns), transport, 5_000);
            assert!((len_max - 15..=len_max).contains(&len), "{len} bytes with {edns:?}");
            assert_eq!(response.metadata.truncation, transport == Transport::Udp, "{edns:?}");
            assert_eq!(response.edns.is_some(), edns.is_some());
        }
    }

    #[test]
    fn invalid_queries_are_refused_with_their_id() {
        let changed = |edns, change: &dyn Fn(&mut Vec<u8>)| {
            let mut bytes = query(edns).to_vec().unwrap();
            change(&mut bytes);
            bytes
        };
        let opt = query(None).to_vec().unwrap().len();
        let update = changed(None, &|bytes| bytes[2] = 5 << 3);
        let unknown_version = changed(Some(1_232), &|bytes| bytes[opt + 6] = 1);
        let malformed = [
            changed(None, &|bytes| bytes.truncate(20)),
            changed(None, &|bytes| bytes[5] = 0),
            changed(None, &|bytes| bytes[11] = 1),
            // Two questions.
            changed(None, &|bytes| {
                bytes[5] = 2;
                bytes.extend_from_within(HEADER_LEN..);
            }),
            // A name that points into the header.
            changed(None, &|bytes| drop(bytes.splice(HEADER_LEN..opt - 4, [0xc0, 4]))),
            // Two OPT records.
            changed(Some(1_232), &|bytes| {
                bytes[11] = 2;
                bytes.extend_from_within(opt..);
            }),
            // An option that is longer than its record.
            changed(Some(1_232), &|bytes| drop(bytes.splice(opt + 9.., [0, 4, 0, 10, 0, 8]))),
        ];
        let others = [(update, ResponseCode::NotImp), (unknown_version, ResponseCode::BADVERS)];
        for (bytes, code) in malformed
            .map(|bytes| (bytes, ResponseCode::FormErr))
            .into_iter()
            .chain(others)
        {
            let Err(Rejected::Response(response)) = Request::parse(&bytes, Transport::Udp) else {
                panic!("{code} is expected for {bytes:?}");
            };
            let metadata = Message::from_vec(&response).unwrap().metadata;
            // Two codes share the number of `BADVERS`.
            assert_eq!((metadata.id, u16::from(metadata.response_code)), (7, u16::from(code)));
        }
    }

    #[test]
    fn responses_and_fragments_are_not_answered() {
        let response = response(&query(None), Transport::Udp, 1).1.to_vec().unwrap();
        for bytes in [&response, &response[..20], &response[..11], &[]] {
            assert_eq!(Request::parse(bytes, Transport::Udp).unwrap_err(), Rejected::Silence);
        }
    }

    #[test]
    fn responses_to_fuzzed_messages_are_valid() {
        let valid = prop::option::of(any::<u16>()).prop_map(|edns| query(edns).to_vec().unwrap());
        Fuzz::new("Request::parse", valid).decodes(|bytes| {
            let (response, is_valid) = match Request::parse(bytes, Transport::Udp) {
                Ok(request) => (request.respond(&answer(3), request.key().len()), true),
                Err(Rejected::Response(response)) => (response, false),
                Err(Rejected::Silence) => return false,
            };
            Message::from_vec(&response).unwrap();
            is_valid
        });
    }
}
