//! A member that has lost its directory, and members and directories without incarnations.

use std::path::Path;

use revd_disk::Disk;

use super::*;

const INCARNATIONS: &str = "/raft/incarnations";

/// Three voters, of which 2 and 3 have joined, and so have never exchanged a message.
fn three_voters() -> Cluster {
    let mut cluster = Cluster::new(3);
    (2..=3).for_each(|id| cluster.change(ChangeStep::AddVoter, id));
    cluster
}

/// Opens a member as a founder, so that it campaigns, in the cluster of `three_voters`. Returns a
/// message that it sends to `to`.
fn message_of_emptied(id: u64, to: u64, genuine: &[u8]) -> Vec<u8> {
    let (config, voters) = (Config::new(NodeId(id)), Configuration::new([1, 2, 3].map(NodeId), []));
    let disk = Arc::new(Sim::new(9));
    let mut member = Driver::open_with(disk, "/raft", config, voters.unwrap(), Count(0)).unwrap();
    let mut message = next_message(&mut member, to);
    message[..8].copy_from_slice(&genuine[..8]);
    message
}

fn next_message(member: &mut Driver<Count>, to: u64) -> Vec<u8> {
    let mut found = None;
    while found.is_none() {
        member.tick();
        member.run(|id, it| found = found.take().or((id.0 == to).then_some(it))).unwrap();
    }
    found.unwrap()
}

#[test]
fn a_follower_rejects_an_emptied_member_of_which_only_its_leader_has_heard() {
    let mut cluster = three_voters();
    let heartbeat = next_message(cluster.at(0), 3);
    cluster.restart(2);
    let error = cluster.at(2).receive(message_of_emptied(2, 3, &heartbeat)).unwrap_err();
    assert!(matches!(error, Error::LostDirectory(NodeId(2))), "{error}");
}

#[test]
fn an_emptied_member_is_told_so_and_takes_part_again_with_its_directory() {
    let mut cluster = three_voters();
    cluster.down = Some(2);
    *cluster.at(1) = open(&Sim::new(9), 2);
    let heartbeat = next_message(cluster.at(0), 2);
    assert!(matches!(cluster.at(1).receive(heartbeat), Err(Error::LostDirectory(NodeId(2)))));
    cluster.write(1, 1);
    cluster.pass(50);
    assert_eq!((cluster.at(0).state().0, cluster.at(1).raft().status().last.index.0), (0, 0));
    cluster.restart(1);
    cluster.rejected = 0;
    cluster.pass(500);
    assert_eq!((cluster.at(0).state().0, cluster.at(1).state().0, cluster.rejected), (1, 1, 0));
}

#[test]
fn a_member_that_has_lost_all_but_its_incarnation_is_rejected() {
    let (mut cluster, disk) = (three_voters(), Sim::new(9));
    let file = cluster.members[1].1.open(Path::new(INCARNATIONS), revd_disk::Open::read()).unwrap();
    let mut bytes = vec![0; file.len().unwrap() as usize];
    file.read_exact_at(&mut bytes, 0).unwrap();
    disk.create_dir(Path::new("/raft")).unwrap();
    revd_disk::replace_file(&disk, Path::new(INCARNATIONS), &bytes).unwrap();
    let heartbeat = next_message(cluster.at(0), 2);
    assert!(matches!(open(&disk, 2).receive(heartbeat), Err(Error::LostDirectory(NodeId(2)))));
}

#[test]
fn directories_of_earlier_releases_open_and_are_protected_from_then_on() {
    let mut cluster = three_voters();
    cluster.write(1, 1);
    for n in 0..3 {
        cluster.members[n].1.remove(Path::new(INCARNATIONS)).unwrap();
        cluster.members[n].1.sync_dir(Path::new("/raft")).unwrap();
        cluster.restart(n);
    }
    cluster.pass(500);
    assert_eq!(([0, 1, 2].map(|n| cluster.at(n).state().0), cluster.rejected), ([1; 3], 0));
    *cluster.at(1) = open(&Sim::new(9), 2);
    cluster.pass(500);
    assert!(cluster.rejected > 0 && cluster.at(1).state().0 == 0);
}

#[test]
fn a_message_of_the_previous_release_has_no_incarnations_and_counts() {
    let mut cluster = three_voters();
    let mut heartbeat = next_message(cluster.at(0), 2);
    heartbeat.truncate(heartbeat.len() - 3 * 16);
    assert!(heartbeat.ends_with(&[0, 0]), "an empty address, and the tag");
    cluster.restart(1);
    cluster.at(1).receive(heartbeat).unwrap();
    assert_eq!(cluster.at(1).raft().status().leader, Some(NodeId(1)));
}
