//! Tests the transitions of the replicated live migration state, using the simulated follower from
//! the `member` module.

use revd_replica::{Follow, MigrationState, v2};

use super::cases::{add_role, lease, peer, put};
use super::has_succeeded;
use super::kinds::Step;
use super::member::{self, Member};

fn empty() -> Member {
    Member::open(&member::imported(vec![peer(1)], &v2::V2Import::new(9)))
}

fn state(sequence: u64) -> Step {
    let mut state = MigrationState::default();
    (state.sequence, state.endpoints) = (sequence, "http://etcd".to_owned());
    Step::Plain(revd_replica::Command::MigrationState(Box::new(state)))
}

#[test]
fn a_migration_begins_only_on_an_empty_cluster_and_then_excludes_writes() {
    for write in [put("k", 0), lease(7), add_role("role")] {
        for steps in [[write.clone(), state(1)], [state(1), write]] {
            let mut member = empty();
            assert!(has_succeeded(&member.commit(&steps[..1])));
            assert!(!has_succeeded(&member.commit(&steps[1..])));
        }
    }
}

#[test]
fn states_apply_in_sequence_until_cutover_and_survive_a_restart() {
    let mut member = empty();
    for (sequence, is_applied) in [(2, false), (1, true), (1, false), (3, false), (2, true)] {
        assert_eq!(has_succeeded(&member.commit(&[state(sequence)])), is_applied, "{sequence}");
    }
    assert!(has_succeeded(&member.commit(&[Step::Migration(Follow::End), put("k", 0)])));
    let mut member = Member::open(&member.stop());
    assert!(!has_succeeded(&member.commit(&[state(3)])));
    assert_eq!(member.machine.members().migration().map(|state| state.sequence), Some(2));
    assert!(member.machine.members().has_followed() && !member.machine.has_own_data());
}
