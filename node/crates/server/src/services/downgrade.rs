//! `Maintenance.Downgrade`: prepares the cluster for [`DOWNGRADE_RELEASE`] and all later releases.
//!
//! While a downgrade is enabled, a member tells its peers that it supports only what that release
//! does (`revd_member::peer_rpc::entries`), so no newer feature comes into use. When it shuts down,
//! it moves its files to where that release expects them.

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::downgrade_request::DowngradeAction;
use revd_member::Handle;
use revd_replica::downgrade::DowngradeChange;
use revd_replica::{Caller, RaftCommand};

use crate::auth::audit;
use crate::bootstrap::{DOWNGRADE_RELEASE, PREVIOUS_RELEASE};
use crate::errors::{self, EtcdError};
use crate::status::{Code, Status};

/// Runs a request of an authorized caller.
pub(super) async fn run(
    member: &Handle,
    caller: &Caller,
    request: pb::DowngradeRequest,
) -> Result<(), Status> {
    let action = DowngradeAction::try_from(request.action).map_err(|_| EtcdError::UnknownMethod)?;
    let change = match action {
        DowngradeAction::Validate => return validate(member, &request.version).await.map(drop),
        DowngradeAction::Enable => {
            DowngradeChange::Enable(validate(member, &request.version).await?)
        }
        // The entry would be rejected, and a live migration cannot begin during a downgrade.
        DowngradeAction::Cancel if member.is_following() => return Ok(()),
        // Also without a downgrade here: a member that ran the previous release may still have one.
        DowngradeAction::Cancel => DowngradeChange::Cancel,
    };
    let proposal = member.write(&Caller::Internal, RaftCommand::Downgrade(change));
    let proposal = async { proposal.await.map(drop).map_err(errors::write_failed) };
    audit::recorded(caller, "Downgrade", action.as_str_name(), proposal).await
}

/// Checks that a downgrade can be enabled, and returns its target.
async fn validate(member: &Handle, version: &str) -> Result<[u32; 3], Status> {
    let requested = parse(version).ok_or(EtcdError::WrongDowngradeVersionFormat)?;
    member.barrier().await.map_err(errors::call_failed)?;
    let cluster = member.cluster_version().ok_or(EtcdError::ClusterVersionUnavailable)?;
    let [oldest, previous] = [DOWNGRADE_RELEASE, PREVIOUS_RELEASE]
        .map(|release| parse(release).expect("the constant is a version"));
    let target = if (oldest..previous).contains(&requested) { requested } else { previous };
    if requested != target && !is_previous_minor(requested, parse(&cluster)) {
        let text = EtcdError::InvalidDowngradeTarget.text();
        // Clients that name a version of etcd recognize the error by its exact text.
        let text = match requested[0] == target[0] {
            true => format!(
                "{text}: revd can go back to a release from {DOWNGRADE_RELEASE} to \
                 {PREVIOUS_RELEASE}"
            ),
            false => text.to_owned(),
        };
        return Err(Status::new(Code::InvalidArgument, text));
    }
    // Tools for etcd expect this error. With revd's version the request can be repeated, for
    // members that ran the previous release when it was first made.
    if member.downgrade_target().is_some() && requested != target {
        return Err(EtcdError::DowngradeInProcess.into());
    }
    if member.is_following() {
        let text = format!(
            "{}: revd {DOWNGRADE_RELEASE} cannot continue a live migration; complete the cutover \
             first. A rollback to {PREVIOUS_RELEASE} does not need this request",
            EtcdError::NotCapable.text()
        );
        return Err(Status::new(Code::FailedPrecondition, text));
    }
    Ok(target)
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
