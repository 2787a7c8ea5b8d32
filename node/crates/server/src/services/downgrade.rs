//! `Maintenance.Downgrade`, for etcd's tools.
//!
//! The previous release reads the same files and entries, except those of quotas and limits, which
//! an operator removes. So enabling a downgrade changes nothing.
//! A cluster has a target only if 0.1.5 or earlier has set one, and that can be cancelled.

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::downgrade_request::DowngradeAction;
use revd_member::Handle;
use revd_replica::{Caller, Command, DowngradeChange};

use crate::auth::audit;
use crate::errors::{self, EtcdError};
use crate::status::{Code, Status};

/// The release before this one, to which a cluster can be rolled back.
pub const PREVIOUS_RELEASE: &str = "0.1.5";

/// Runs a request of an authorized caller.
pub(super) async fn run(
    member: &Handle,
    caller: &Caller,
    request: pb::DowngradeRequest,
) -> Result<(), Status> {
    let action = DowngradeAction::try_from(request.action).map_err(|_| EtcdError::UnknownMethod)?;
    member.barrier().await.map_err(errors::call_failed)?;
    match action {
        DowngradeAction::Validate | DowngradeAction::Enable => validate(member, &request.version),
        DowngradeAction::Cancel if member.downgrade_target().is_none() => Ok(()),
        DowngradeAction::Cancel => {
            let cancel = Command::Downgrade(DowngradeChange::Cancel);
            let proposal = member.write(&Caller::Internal, cancel);
            let proposal = async { proposal.await.map(drop).map_err(errors::write_failed) };
            audit::recorded(caller, "Downgrade", action.as_str_name(), proposal).await
        }
    }
}

fn validate(member: &Handle, version: &str) -> Result<(), Status> {
    let requested = parse(version).ok_or(EtcdError::WrongDowngradeVersionFormat)?;
    let cluster = member.cluster_version().ok_or(EtcdError::ClusterVersionUnavailable)?;
    let previous = parse(PREVIOUS_RELEASE).expect("the constant is a version");
    if requested == previous || is_previous_minor(requested, parse(&cluster)) {
        return Ok(());
    }
    // Clients that name a version of etcd recognize the error by its exact text.
    if requested[0] != previous[0] {
        return Err(EtcdError::InvalidDowngradeTarget.into());
    }
    let text = EtcdError::InvalidDowngradeTarget.text();
    let text = format!("{text}: revd can go back one release, to {PREVIOUS_RELEASE}");
    Err(Status::new(Code::InvalidArgument, text))
}

/// Tools for etcd name the previous release by the minor version below the cluster version.
fn is_previous_minor([major, minor, _]: [u32; 3], cluster: Option<[u32; 3]>) -> bool {
    cluster.is_some_and(|cluster| (major, Some(minor)) == (cluster[0], cluster[1].checked_sub(1)))
}

/// Parses `MAJOR.MINOR` or `MAJOR.MINOR.PATCH`.
fn parse(version: &str) -> Option<[u32; 3]> {
    let numbers: Vec<u32> = version.split('.').map(str::parse).collect::<Result<_, _>>().ok()?;
    match numbers[..] {
        [major, minor] => Some([major, minor, 0]),
        _ => numbers.try_into().ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_have_two_or_three_numbers() {
        assert_eq!(parse("3.6"), Some([3, 6, 0]));
        assert_eq!(parse("0.1.1"), Some([0, 1, 1]));
        for bad in ["", "3", "3.6.0.1", "3.x", "v3.6", "3.6.0-rc.0", "3.-6"] {
            assert_eq!(parse(bad), None, "{bad}");
        }
    }
}
