//! gRPC status codes, and the [`Status`] with which a call fails. Clients match on both the code
//! and the message.

use std::borrow::Cow;
use std::fmt;

use crate::limits::{ERROR_TEXT_BYTES_MAX, truncate};

macro_rules! codes {
    ($($name:ident = $number:literal, $text:literal;)+) => {
        /// A gRPC status code.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Code {
            $(#[doc = concat!("`", $text, "`")] $name = $number,)+
        }

        impl Code {
            /// All codes, in numeric order.
            pub(crate) const ALL: [Self; 17] = [$(Self::$name,)+];

            /// The name of the code, as in etcd's metrics.
            #[must_use]
            pub(crate) const fn text(self) -> &'static str {
                match self { $(Self::$name => $text,)+ }
            }
        }
    };
}

codes! {
    Ok = 0, "OK";
    Cancelled = 1, "Canceled";
    Unknown = 2, "Unknown";
    InvalidArgument = 3, "InvalidArgument";
    DeadlineExceeded = 4, "DeadlineExceeded";
    NotFound = 5, "NotFound";
    AlreadyExists = 6, "AlreadyExists";
    PermissionDenied = 7, "PermissionDenied";
    ResourceExhausted = 8, "ResourceExhausted";
    FailedPrecondition = 9, "FailedPrecondition";
    Aborted = 10, "Aborted";
    OutOfRange = 11, "OutOfRange";
    Unimplemented = 12, "Unimplemented";
    Internal = 13, "Internal";
    Unavailable = 14, "Unavailable";
    DataLoss = 15, "DataLoss";
    Unauthenticated = 16, "Unauthenticated";
}

/// The code and message of a failed call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Status {
    code: Code,
    message: Cow<'static, str>,
}

impl Status {
    /// Creates a status. A message longer than 2 KiB is truncated.
    pub(crate) fn new(code: Code, message: impl Into<Cow<'static, str>>) -> Self {
        let mut message = message.into();
        if let Cow::Owned(truncated) = truncate(&message, ERROR_TEXT_BYTES_MAX) {
            message = truncated.into();
        }
        Self { code, message }
    }

    /// An `Internal` status, for a fault in the server or in something that it depends on.
    pub(crate) fn internal(message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(Code::Internal, message)
    }

    /// The status code.
    #[must_use]
    pub(crate) const fn code(&self) -> Code {
        self.code
    }

    /// The status message.
    #[must_use]
    pub(crate) fn message(&self) -> &str {
        &self.message
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code.text(), self.message)
    }
}

impl std::error::Error for Status {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_have_the_numbers_of_grpc() {
        for (number, code) in Code::ALL.into_iter().enumerate() {
            assert_eq!(code as usize, number);
        }
    }

    #[test]
    fn a_text_that_quotes_a_long_request_is_truncated() {
        let status = Status::internal("x".repeat(1 << 20));
        assert_eq!(status.message(), "x".repeat(ERROR_TEXT_BYTES_MAX) + "...");
    }
}
