//! Finds fields in encoded protobuf messages. Decoding whole responses would take CPU time from
//! the server under test.

/// The contents of all fields `number` in a message. These fields are messages or bytes.
pub(crate) fn messages(mut message: &[u8], number: u64) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        while !message.is_empty() {
            let tag = varint(&mut message);
            let length = varint(&mut message);
            // All fields here are numbers or have a length. If the field is a number, it has been
            // read already.
            if tag & 7 == 0 {
                continue;
            }
            let (field, rest) = message.split_at_checked(length as usize)?;
            message = rest;
            if tag >> 3 == number {
                return Some(field);
            }
        }
        None
    })
}

/// The value of the numeric field `number` in a message, or 0 if it is absent.
pub(crate) fn integer(mut message: &[u8], number: u64) -> u64 {
    while !message.is_empty() {
        let (tag, value) = (varint(&mut message), varint(&mut message));
        if tag == number << 3 {
            return value;
        }
        if tag & 7 != 0 {
            message = message.get(value as usize..).unwrap_or_default();
        }
    }
    0
}

fn varint(bytes: &mut &[u8]) -> u64 {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let Some((byte, rest)) = bytes.split_first() else { break };
        *bytes = rest;
        number |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            break;
        }
    }
    number
}
