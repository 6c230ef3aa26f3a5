//! Conversion of errors to gRPC statuses. Each error has a reason from the error table.

use quorate_proto::status::Reason;
use quorate_registry::Error;
use tonic::{Code, Status};

/// The status for an error of the registry.
pub(super) fn status(error: Error) -> Status {
    quorate_gateway::Error::from(error).into()
}

/// The status for an error of the gRPC library, which occurred before a handler received the request.
pub(super) fn library_error(status: &Status, method: &str) -> Status {
    let code = status.code();
    let message = status.message();
    if code == Code::OutOfRange {
        return Reason::RequestTooLarge.status(format!("the request is too large, split it ({message})"));
    }
    // The bytes are not a valid message.
    if code == Code::Internal {
        return Reason::InvalidArgument.status(format!("the request is not a valid message of {method} ({message})"));
    }
    if code == Code::Unimplemented && message.is_empty() {
        return unknown_method(method);
    }
    Reason::of(status).status(message)
}

/// The status for a method that this version does not have.
pub(super) fn unknown_method(method: &str) -> Status {
    let message = format!("the method {method} does not exist: the client may be newer than this member");
    Reason::Unimplemented.status(message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_the_library_get_a_client_reason() {
        for (code, expected) in [
            (Code::OutOfRange, Reason::RequestTooLarge),
            (Code::Internal, Reason::InvalidArgument),
            (Code::Unimplemented, Reason::Unimplemented),
            (Code::NotFound, Reason::NotFound),
        ] {
            let status = library_error(&Status::new(code, ""), "/quorate.registry.v1.Registry/Register");
            assert_eq!(Reason::of(&status), expected);
            assert_eq!(status.code(), expected.row().code);
        }
    }
}
