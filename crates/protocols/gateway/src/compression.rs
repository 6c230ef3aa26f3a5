//! The compression of requests and responses.

use http::{HeaderMap, header::ACCEPT_ENCODING};
use tonic::{Status, metadata::MetadataValue};

use crate::Reason;

/// Whether `Accept-Encoding` contains gzip with a weight other than 0.
pub fn accepts_gzip(headers: &HeaderMap) -> bool {
    headers.get_all(ACCEPT_ENCODING).iter().any(|value| {
        String::from_utf8_lossy(value.as_bytes()).split(',').any(|encoding| {
            let (name, weight) = encoding.split_once(';').unwrap_or((encoding, "q=1"));
            name.trim().eq_ignore_ascii_case("gzip") && weight.contains(|digit| matches!(digit, '1'..='9'))
        })
    })
}

/// Refuses a gRPC call with compressed requests, and names the accepted encoding, as gRPC requires.
pub fn refuse_grpc_compression(headers: &HeaderMap) -> Result<(), Status> {
    let Some(encoding) = headers.get("grpc-encoding").filter(|name| *name != "identity") else {
        return Ok(());
    };
    let message =
        format!("the requests are compressed with {encoding:?}, which is not supported: turn compression off");
    let mut status = Reason::Unimplemented.status(message);
    status
        .metadata_mut()
        .insert("grpc-accept-encoding", MetadataValue::from_static("identity"));
    Err(status)
}
