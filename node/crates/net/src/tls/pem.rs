//! Splits a PEM file into blocks (RFC 7468).
//!
//! Like etcd, this skips a malformed block and uses the others. The PEM crates reject the whole
//! file instead.

use base64::Engine;
use base64::engine::{GeneralPurpose, GeneralPurposeConfig};
use zeroize::Zeroizing;

const BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true),
);

pub(super) struct Block {
    pub(super) label: String,
    /// The line on which the block begins.
    pub(super) line: usize,
    /// Whether there are headers such as `Proc-Type: 4,ENCRYPTED`.
    pub(super) has_headers: bool,
    pub(super) der: Zeroizing<Vec<u8>>,
}

#[derive(Default)]
pub(super) struct Pem {
    pub(super) blocks: Vec<Block>,
    /// The first lines of blocks that are truncated, indented or not valid base64.
    pub(super) malformed: Vec<usize>,
}

pub(super) fn parse(file: &[u8]) -> Pem {
    let mut pem = Pem::default();
    // The block in progress. Its `der` holds base64 until the block ends.
    let mut open: Option<Block> = None;
    for (text, line) in file.split(|byte| *byte == b'\n').zip(1..) {
        let text = String::from_utf8_lossy(text);
        let text = text.strip_suffix('\r').unwrap_or(&text).trim_end_matches([' ', '\t']);
        let label = |prefix: &str| text.strip_prefix(prefix)?.strip_suffix("-----");
        if let Some((_, rest)) = text.rsplit_once("-----BEGIN ")
            && !text.starts_with("-----END ")
        {
            pem.malformed.extend(open.take().map(|block| block.line));
            match label("-----BEGIN ").filter(|label| label.len() < rest.len()) {
                Some(label) => {
                    let label = label.to_owned();
                    open =
                        Some(Block { label, line, has_headers: false, der: Zeroizing::default() });
                }
                None => pem.malformed.push(line),
            }
        } else if let Some(block) = open.take_if(|_| text.starts_with("-----END ")) {
            match BASE64.decode(&*block.der).map(Zeroizing::new) {
                Ok(der) if label("-----END ") == Some(&block.label) => {
                    pem.blocks.push(Block { der, ..block });
                }
                _ => pem.malformed.push(block.line),
            }
        } else if let Some(block) = &mut open {
            if block.der.is_empty() && text.contains(':') {
                block.has_headers = true;
            } else {
                block.der.extend(text.bytes().filter(|byte| !b" \t\r".contains(byte)));
            }
        }
    }
    pem.malformed.extend(open.map(|block| block.line));
    pem
}
