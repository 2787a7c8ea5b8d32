//! Reads single values from the `/metrics` page of a member.

use std::io::{self, Write};
use std::net::TcpStream;
use std::time::Duration;

use crate::servers::usage::field;

const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// The value of a metric without labels, if the member exports it.
///
/// # Errors
/// If the member does not respond.
pub fn value(address: &str, name: &str) -> Result<Option<f64>, String> {
    Ok(field(&page(address)?, name))
}

/// The failover threshold of each member in milliseconds, as text; `-` where there is none.
///
/// # Errors
/// If a member does not respond.
pub fn failover_thresholds(addresses: &[&str]) -> Result<String, String> {
    let mut thresholds = Vec::new();
    for address in addresses {
        let seconds = value(address, "revd_failover_threshold_seconds")?;
        thresholds.push(seconds.map_or("-".to_owned(), |seconds| format!("{:.0}", seconds * 1e3)));
    }
    Ok(thresholds.join(", "))
}

/// All metrics of a member.
///
/// # Errors
/// If the member does not respond.
pub fn page(address: &str) -> Result<String, String> {
    fetch(address).map_err(|e| format!("cannot read the metrics of {address}: {e}"))
}

fn fetch(address: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(READ_TIMEOUT))?;
    // HTTP/1.0 has no chunked encoding, which could split a line.
    stream.write_all(format!("GET /metrics HTTP/1.0\r\nhost: {address}\r\n\r\n").as_bytes())?;
    io::read_to_string(stream)
}
