//! Moves bytes between a non-blocking socket and a [`Connection`].
//!
//! The caller supplies the socket operations as closures that return [`Poll`], so these functions
//! work with any async runtime, or without one. Flushing and closing are left to the caller.

use std::cell::RefCell;
use std::io::{self, IoSlice};
use std::task::Poll;

use crate::connection::Connection;
use crate::request::Head;

/// The maximum number of buffers in one vectored write.
const SLICES_MAX: usize = 32;

/// Reads up to `bytes_max` bytes with `poll_read` and passes them to `receive`, which should call
/// [`Connection::receive`]. Returns false if the socket had no data.
///
/// All connections of a thread share one read buffer, so an idle connection needs none.
///
/// # Errors
/// The error of `poll_read`, or [`io::ErrorKind::UnexpectedEof`] at the end of the input.
///
/// # Panics
/// One of the closures calls this function.
pub fn read(
    bytes_max: usize,
    poll_read: impl FnOnce(&mut [u8]) -> Poll<io::Result<usize>>,
    receive: impl FnOnce(&[u8]),
) -> io::Result<bool> {
    thread_local! {
        static BUFFER: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
    }
    BUFFER.with_borrow_mut(|buffer| {
        if buffer.len() < bytes_max {
            *buffer = vec![0; bytes_max];
        }
        match poll_read(&mut buffer[..bytes_max])? {
            Poll::Pending => Ok(false),
            Poll::Ready(0) => Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                "the client closed the connection",
            )),
            Poll::Ready(count) => {
                receive(&buffer[..count]);
                Ok(true)
            }
        }
    })
}

/// Writes the connection's output with `poll_write`, until all of it is sent or the socket is full.
/// Returns whether any write succeeded.
///
/// # Errors
/// The error of `poll_write`.
pub fn write<H: Head>(
    connection: &mut Connection<H>,
    mut poll_write: impl FnMut(&[IoSlice<'_>]) -> Poll<io::Result<usize>>,
) -> io::Result<bool> {
    let mut has_written = false;
    while connection.unsent() > 0 {
        let mut slices = [IoSlice::new(&[]); SLICES_MAX];
        let mut count = 0;
        for (slice, part) in slices.iter_mut().zip(connection.output()) {
            *slice = IoSlice::new(part);
            count += 1;
        }
        let Poll::Ready(written) = poll_write(&slices[..count])? else { break };
        connection.sent(written);
        has_written = true;
    }
    Ok(has_written)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Fields, Limits};

    impl Head for () {
        fn read(_: &Fields) -> Self {}
    }

    #[test]
    fn a_read_is_limited_and_reports_the_end_of_the_input() {
        for bytes_max in [8, 64, 8] {
            let mut received = 0;
            let fill = |buffer: &mut [u8]| Poll::Ready(Ok(buffer.len()));
            assert!(read(bytes_max, fill, |bytes| received = bytes.len()).unwrap());
            assert_eq!(received, bytes_max);
        }
        assert!(!read(8, |_| Poll::Pending, |_| unreachable!()).unwrap());
        let end = read(8, |_| Poll::Ready(Ok(0)), |_| unreachable!()).unwrap_err();
        assert_eq!(end.kind(), io::ErrorKind::UnexpectedEof);
    }

    #[test]
    fn partial_writes_continue_until_the_output_is_sent() {
        let mut connection = Connection::<()>::new(Limits::default());
        let expected: Vec<u8> = connection.output().flatten().copied().collect();
        assert!(!write(&mut connection, |_| Poll::Pending).unwrap());
        let mut written = Vec::new();
        let one_byte = |slices: &[IoSlice<'_>]| {
            written.push(slices[0][0]);
            Poll::Ready(Ok(1))
        };
        assert!(write(&mut connection, one_byte).unwrap());
        assert_eq!((written, connection.unsent()), (expected, 0));
    }
}
