//! A SIGBUS handler that reports which mapped file could not be read before the process dies.
//!
//! A mapped page is unreadable after a device error, or if the file was truncated. Reading mapped
//! memory cannot return an error. Instead the kernel sends the thread a SIGBUS, and by default the
//! process dies without naming the file. This handler prints the path and the offset, and then lets
//! the process die.

use std::mem;
use std::ptr;
use std::sync::{Once, OnceLock};

use libc::{c_int, c_void, siginfo_t};

use super::registry::{self, Found};

/// The action for SIGBUS before [`install`].
static PREVIOUS_ACTION: OnceLock<libc::sigaction> = OnceLock::new();

/// Installs a SIGBUS handler that names the mapped file that could not be read. From now on, a
/// SIGBUS in a [`Mapping`](crate::Mapping) of a real file writes one line with the path and the
/// offset to standard error, before the signal kills the process. Call this at startup; later calls
/// do nothing.
///
/// A SIGBUS at any other address goes to the previous handler, or kills the process if there was
/// none. At most 64 mappings are tracked at a time, and only the last 256 bytes of a path are
/// printed.
pub fn report_bus_errors() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(install);
}

fn install() {
    // SAFETY: a `sigaction` is plain data, and all zeros are a valid value (the default action, no
    // flags). Each pointer is null or points to such a value, which lives for the call. The handler
    // has the signature that SA_SIGINFO requires, and does only what a signal handler may do (see
    // `on_bus_error`).
    unsafe {
        let mut earlier: libc::sigaction = mem::zeroed();
        if libc::sigaction(libc::SIGBUS, ptr::null(), &raw mut earlier) != 0 {
            return;
        }
        // Stored before the handler is installed, so that the handler always finds it.
        let _ = PREVIOUS_ACTION.set(earlier);
        let mut ours: libc::sigaction = mem::zeroed();
        let handler: extern "C" fn(c_int, *mut siginfo_t, *mut c_void) = on_bus_error;
        ours.sa_sigaction = handler as libc::sighandler_t;
        // An earlier handler may need the alternate signal stack, if the thread has one.
        ours.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK;
        libc::sigaction(libc::SIGBUS, &raw const ours, ptr::null_mut());
    }
}

/// The signal handler. It may interrupt a thread anywhere, so it takes no lock, allocates nothing,
/// and calls only functions that POSIX allows in signal handlers (`write`, `sigaction`, `raise`).
extern "C" fn on_bus_error(signal: c_int, info: *mut siginfo_t, context: *mut c_void) {
    // SAFETY: with SA_SIGINFO the kernel passes a valid `siginfo_t`. For a SIGBUS of the kernel the
    // address field is set. For a signal that a process sent, the field holds other plain data,
    // which is not used.
    let (code, address) = unsafe { ((*info).si_code, (*info).si_addr() as usize) };
    let is_fault = crate::system::BUS_FAULTS.contains(&code);
    let found = if is_fault { registry::find(address) } else { None };
    match found {
        Some(found) => {
            report(&found);
            die(signal);
        }
        None => pass_on(signal, info, context, is_fault),
    }
}

/// Passes the signal to the previous action.
fn pass_on(signal: c_int, info: *mut siginfo_t, context: *mut c_void, is_fault: bool) {
    let Some(earlier) = PREVIOUS_ACTION.get() else {
        return die(signal);
    };
    match earlier.sa_sigaction {
        libc::SIG_DFL => die(signal),
        // A fault cannot be ignored: the thread would repeat it forever.
        libc::SIG_IGN if is_fault => die(signal),
        libc::SIG_IGN => {}
        handler if earlier.sa_flags & libc::SA_SIGINFO != 0 => {
            // SAFETY: a handler installed with SA_SIGINFO has this signature, and gets the
            // arguments of the kernel.
            unsafe {
                let handler: extern "C" fn(c_int, *mut siginfo_t, *mut c_void) =
                    mem::transmute(handler);
                handler(signal, info, context);
            }
        }
        handler => {
            // SAFETY: a handler installed without SA_SIGINFO has this signature.
            unsafe {
                let handler: extern "C" fn(c_int) = mem::transmute(handler);
                handler(signal);
            }
        }
    }
}

/// Restores the default action, which kills the process as soon as the handler returns. A fault
/// would repeat by itself, but macOS gives a signal from a process the same code as a fault.
fn die(signal: c_int) {
    // SAFETY: all zeros are the default action, which lives for the call. A signal handler may make
    // both calls.
    unsafe {
        let default: libc::sigaction = mem::zeroed();
        libc::sigaction(signal, &raw const default, ptr::null_mut());
        libc::raise(signal);
    }
}

/// Writes one line with the file and the offset to standard error.
fn report(found: &Found) {
    let mut line = Line::new();
    line.push(b"cannot read ");
    line.push(found.path());
    line.push(b" at offset ");
    line.push_number(found.offset);
    line.push(b" through its mapping: I/O error, or the file was truncated\n");
    let mut rest = line.bytes();
    while !rest.is_empty() {
        // SAFETY: the bytes are borrowed for the call. A closed descriptor only causes an error.
        let written =
            unsafe { libc::write(libc::STDERR_FILENO, rest.as_ptr().cast::<c_void>(), rest.len()) };
        match usize::try_from(written) {
            Ok(written) if written > 0 => rest = &rest[written.min(rest.len())..],
            // Standard error is closed; there is nowhere else to report.
            _ => return,
        }
    }
}

/// A line of limited length that needs no allocation.
struct Line {
    bytes: [u8; 512],
    len: usize,
}

impl Line {
    fn new() -> Line {
        Line { bytes: [0; 512], len: 0 }
    }

    fn bytes(&self) -> &[u8] {
        &self.bytes[..self.len]
    }

    /// Appends `bytes`, or as many as still fit.
    fn push(&mut self, bytes: &[u8]) {
        let room = &mut self.bytes[self.len..];
        let len = bytes.len().min(room.len());
        room[..len].copy_from_slice(&bytes[..len]);
        self.len += len;
    }

    fn push_number(&mut self, number: u64) {
        let mut digits = [0; 20];
        let (mut rest, mut start) = (number, digits.len());
        loop {
            start -= 1;
            digits[start] = b'0' + (rest % 10) as u8;
            rest /= 10;
            if rest == 0 {
                break;
            }
        }
        self.push(&digits[start..]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_written_in_full_and_lines_are_bounded() {
        let mut line = Line::new();
        for number in [0, 7, 10, u64::MAX] {
            line.push_number(number);
            line.push(b" ");
        }
        assert_eq!(line.bytes(), b"0 7 10 18446744073709551615 ");
        line.push(&[b'x'; 1000]);
        assert_eq!(line.bytes().len(), 512);
    }
}
