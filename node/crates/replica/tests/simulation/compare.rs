//! Compares each simulated member's state with the reference model and with the other members.

use std::collections::{BTreeMap, BTreeSet};

use revd_mvcc::{LeaseId, Range, View};
use revd_replica::{Auth, Machine};
use revd_sim::{Checked, Violation, ensure};

use crate::event::{Event, SECOND};
use crate::oracle::{Model, Users};
use crate::world::{World, by};

impl World {
    /// Compares a random member.
    pub(crate) fn compare(&mut self) -> Checked {
        self.queue.push(self.time + SECOND / 2, Event::Compare);
        self.bring_up_and_down();
        let idx = self.rng.place(self.members.len());
        if !self.members[idx].is_up() {
            return Ok(());
        }
        if self.rng.permille(200) {
            self.compare_hash(idx)?;
        }
        self.compare_member(idx)
    }

    /// Compares a member's HashKV with that of the others.
    pub(crate) fn compare_hash(&mut self, idx: usize) -> Checked {
        if self.members[idx].is_corrupt {
            return Ok(());
        }
        let hashed = self.members[idx].process().machine.view().hash_kv(0);
        match hashed {
            Ok(hashed) => {
                self.totals.hashed += 1;
                self.oracle.hashed(hashed).map_err(by(idx))
            }
            Err(error) => {
                ensure!(false, "member {} cannot hash: {error}", idx + 1);
                Ok(())
            }
        }
    }

    /// Compares a member's keys with the model at the member's revision. If the member has applied
    /// all entries, also compares everything else.
    pub(crate) fn compare_member(&mut self, idx: usize) -> Checked {
        if self.members[idx].is_corrupt {
            // The member has not found the corruption yet.
            return Ok(());
        }
        self.totals.compared += 1;
        let machine = &self.members[idx].process().machine;
        let applied = machine.applied();
        let committed = self.oracle.committed();
        ensure!(
            applied.index.0 <= committed
                && self.oracle.term_of(applied.index.0) == Some(applied.term),
            "member {} has applied {applied}, which is not committed",
            idx + 1
        );
        let hashes = machine.hash_history().hashes();
        ensure!(machine.state_hash().is_some(), "member {} has lost its state hash", idx + 1);
        self.totals.state_hashes += hashes.len() as u64;
        self.oracle.state_hashed(&hashes).map_err(by(idx))?;
        let model = &self.oracle.model;
        compare_keys(&machine.view(), model).map_err(by(idx))?;
        self.totals.recounts += crate::quotas::recount(machine, model).map_err(by(idx))?;
        let users = self.oracle.users.after(applied.index.0);
        compare_users(&machine.permissions().auth(), users).map_err(by(idx))?;
        crate::v2::compare_events(machine.v2(), &model.v2).map_err(by(idx))?;
        if applied.index.0 == committed {
            compare_all(machine, model).map_err(by(idx))?;
        }
        Ok(())
    }
}

pub(crate) fn compare_keys(view: &View, model: &Model) -> Checked {
    let revision = view.revision().0;
    let all = Range { key: "\0".into(), range_end: "\0".into(), ..Range::default() };
    let found = match view.range(&all) {
        Ok(ranged) => crate::oracle::done::records(&ranged),
        Err(error) => {
            ensure!(false, "cannot read at {revision}: {error}");
            return Ok(());
        }
    };
    let expected = model.range(b"\0", b"\0", revision);
    ensure!(
        revision <= model.revision && found == expected,
        "holds at {revision} {found:?}, it should be {expected:?}"
    );
    Ok(())
}

pub(crate) fn compare_users(auth: &Auth, expected: &Users) -> Checked {
    let roles_of = |user: &str| auth.user(user).into_iter().flat_map(|user| user.roles());
    let permissions = |role: &str| {
        let held = auth.role(role).into_iter().flat_map(|role| role.permissions());
        held.map(|held| ((held.key.clone(), held.range_end.clone()), held.perm_type())).collect()
    };
    let found = Users {
        is_enabled: auth.is_enabled(),
        revision: auth.revision(),
        users: auth
            .users()
            .map(|user| (user.to_owned(), roles_of(user).map(str::to_owned).collect()))
            .collect(),
        roles: auth.roles().map(|role| (role.to_owned(), permissions(role))).collect(),
    };
    ensure!(found == *expected, "knows the users {found:?}, it should be {expected:?}");
    Ok(())
}

fn compare_all(machine: &Machine, model: &Model) -> Checked {
    crate::v2::compare_nodes(&machine.v2().view().read().state, &model.v2)?;
    let view = machine.view();
    ensure!(
        (view.revision().0, view.compacted()) == (model.revision, model.compacted),
        "is at revision {} with the floor {}, it should be {} and {}",
        view.revision(),
        view.compacted(),
        model.revision,
        model.compacted
    );
    let leases: BTreeMap<_, _> = machine
        .store()
        .leases()
        .map(|(id, lease)| {
            let keys = view.lease_keys(LeaseId(id.0));
            let keys = keys.map_err(|e| Violation(format!("cannot read the keys of {id}: {e}")))?;
            let keys = keys.into_iter().collect();
            Ok((id.0, crate::oracle::Lease { ttl: lease.ttl, remaining: lease.remaining, keys }))
        })
        .collect::<Result<_, Violation>>()?;
    ensure!(leases == model.leases, "knows the leases {leases:?}, it should be {:?}", model.leases);
    let members: Vec<_> = machine.members().iter().collect();
    ensure!(
        members.iter().copied().eq(model.members.values())
            && machine.members().removed().eq(model.removed.iter().copied()),
        "knows the members {members:?}, it should be {:?}",
        model.members
    );
    let quotas = crate::quotas::quotas_of(machine);
    ensure!(
        quotas.iter().eq(model.quotas.values()),
        "has the quotas {quotas:?}, not {:?}",
        model.quotas
    );
    let alarms: BTreeSet<_> = machine.alarms().collect();
    ensure!(alarms == model.alarms, "knows the alarms {alarms:?}, it should be {:?}", model.alarms);
    ensure!(
        *machine.configuration() == model.configuration,
        "has the configuration {:?}, it should be {:?}",
        machine.configuration(),
        model.configuration
    );
    Ok(())
}
