//! A DER encoder that can also write invalid values, which certificate libraries reject.

pub(super) type Der = Vec<u8>;

pub(super) const NULL: &[u8] = &[5, 0];
pub(super) const TRUE: &[u8] = &[1, 1, 0xff];

pub(super) fn tlv(tag: u8, content: impl AsRef<[u8]>) -> Der {
    let content = content.as_ref();
    let header = match u16::try_from(content.len()).map(u16::to_be_bytes) {
        Ok([0, short @ 0..0x80]) => vec![tag, short],
        Ok([0, long]) => vec![tag, 0x81, long],
        Ok([high, low]) => vec![tag, 0x82, high, low],
        Err(_) => [&[tag, 0x83], &content.len().to_be_bytes()[5..]].concat(),
    };
    [&header, content].concat()
}

pub(super) fn seq(items: &[Der]) -> Der {
    tlv(0x30, items.concat())
}

pub(super) fn int(value: u8) -> Der {
    tlv(2, [value])
}

pub(super) fn bits(bytes: &[u8]) -> Der {
    tlv(3, [&[0], bytes].concat())
}

pub(super) fn oid(dotted: &str) -> Der {
    let arcs: Vec<u128> = dotted.split('.').map(|arc| arc.parse().unwrap()).collect();
    let encode = |arc: u128| {
        let digits = (0..=arc.max(1).ilog2() / 7).rev();
        digits.map(move |at| u8::try_from(arc >> (7 * at) & 0x7f).unwrap() | u8::from(at > 0) << 7)
    };
    let all = std::iter::once(arcs[0] * 40 + arcs[1]).chain(arcs[2..].iter().copied());
    tlv(6, all.flat_map(encode).collect::<Vec<_>>())
}

/// A distinguished name from the OIDs and the encoded values of its attributes.
pub(super) fn name(attributes: &[(&str, Der)]) -> Der {
    let set = |(kind, value): &(&str, Der)| tlv(0x31, seq(&[oid(kind), value.clone()]));
    seq(&attributes.iter().map(set).collect::<Vec<_>>())
}

/// A distinguished name with a common name of the string type `tag`.
pub(super) fn cn(tag: u8, text: impl AsRef<[u8]>) -> Der {
    name(&[("2.5.4.3", tlv(tag, text))])
}

pub(super) fn email(text: &str) -> Der {
    tlv(0x81, text)
}

pub(super) fn dns(text: &str) -> Der {
    tlv(0x82, text)
}

pub(super) fn uri(text: &str) -> Der {
    tlv(0x86, text)
}

pub(super) fn ip(bytes: &[u8]) -> Der {
    tlv(0x87, bytes)
}

pub(super) fn directory_name(text: &str) -> Der {
    tlv(0xa4, cn(0x0c, text))
}

pub(super) fn pem(label: &str, der: &[u8]) -> String {
    use base64::Engine;
    let text = base64::prelude::BASE64_STANDARD.encode(der);
    let lines: Vec<_> = text.as_bytes().chunks(64).map(String::from_utf8_lossy).collect();
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"))
}
