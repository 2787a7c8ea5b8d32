//! The `fields` format: one `"Name" : value` line for each field.

use std::fmt::Display;

use revd_api::etcdserverpb::ResponseHeader;

use super::Output;
use super::text::quote;
use crate::failure::Outcome;

impl Output {
    pub(crate) fn field(&mut self, name: &str, value: impl Display) -> Outcome {
        self.line(format_args!("\"{name}\" : {value}"))
    }

    pub(crate) fn quoted_field(&mut self, name: &str, value: impl AsRef<[u8]>) -> Outcome {
        self.field(name, quote(value.as_ref()))
    }

    /// A member or cluster ID, in hexadecimal with `--hex`.
    pub(crate) fn id_field(&mut self, name: &str, id: u64) -> Outcome {
        match self.hex {
            true => self.field(name, format_args!("{id:x}")),
            false => self.field(name, id),
        }
    }

    pub(crate) fn header_fields(&mut self, header: Option<&ResponseHeader>) -> Outcome {
        let header = header.copied().unwrap_or_default();
        self.id_field("ClusterID", header.cluster_id)?;
        self.id_field("MemberID", header.member_id)?;
        if header.revision != 0 {
            self.field("Revision", header.revision)?;
        }
        self.field("RaftTerm", header.raft_term)
    }
}
