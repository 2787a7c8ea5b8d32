//! What a process says about itself on every peer connection, and its encoding.

use std::fmt;

use super::Addresses;

/// What a process says about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// A random number that tells two processes apart.
    pub process: u64,
    /// The member's id, or 0 if the process has no running member.
    pub member: u64,
    /// The incarnation of the member's data directory, if it is known.
    pub incarnation: Option<u64>,
    pub(super) is_self_managed: bool,
    /// The addresses of its deployment.
    pub(super) addresses: Addresses,
}

impl Claim {
    /// Reverses `to_string`. Further fields are ignored, so that a later release can add some.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut fields = text.split(';');
        let mut number = || fields.next().map(|field| u64::from_str_radix(field, 16).ok());
        let (process, member, incarnation) = (number()??, number()??, number()?);
        let is_self_managed = number()?? != 0;
        let addresses = Addresses::parse(fields.next()?)?;
        Some(Self { process, member, incarnation, is_self_managed, addresses })
    }
}

impl fmt::Display for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { process, member, addresses, .. } = self;
        let incarnation = self.incarnation.map(|it| format!("{it:x}")).unwrap_or_default();
        let mode = u8::from(self.is_self_managed);
        write!(f, "{process:x};{member:x};{incarnation};{mode};{addresses}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_is_stable_and_can_grow() {
        for text in ["a;b;c;1;d,e,", "a;0;;0;"] {
            let claim = Claim::parse(text).unwrap();
            assert_eq!(claim.to_string(), text);
            assert_eq!(Claim::parse(&format!("{text};later")), Some(claim));
        }
        for text in ["", "a;b;c;1", "x;b;c;1;", "a;b;c;1;x,"] {
            assert_eq!(Claim::parse(text), None, "{text}");
        }
        let [plain, secure] =
            ["http://DB:1", "https://db:1/"].map(|it| Addresses::of([&it.into()]));
        assert_eq!(plain, secure);
        assert_eq!(plain.to_string(), "f2a103c85dc06d4b,");
    }
}
