//! Benchmarks the RBAC permission check of a put, by the number of roles that the user has.

use criterion::{BenchmarkId, Criterion};
use revd_api::authpb::Permission;
use revd_api::authpb::permission::Type;
use revd_mvcc::Put;
use revd_replica::auth::{Change, PasswordHash, ROOT, Secret};
use revd_replica::{Auth, Caller};

use crate::Bench;

/// The benchmarks of this module.
pub(crate) const BENCHES: &[Bench] = &[authorize];

fn with_roles(count: usize) -> Auth {
    let mut changes = Vec::new();
    for name in [ROOT, "ada"] {
        let (name, hash) = (name.to_owned(), PasswordHash::default());
        changes.push(Change::AddUser { name, hash, no_password: false });
    }
    changes.push(Change::GrantRole { user: ROOT.to_owned(), role: ROOT.to_owned() });
    for n in 0..count {
        let role = format!("role{n}");
        changes.push(Change::AddRole { name: role.clone() });
        let key = |end: &str| format!("service/{n:05}{end}").into();
        let perm_type = Type::Readwrite as i32;
        let permission = Permission { perm_type, key: key("/"), range_end: key("0") };
        changes.push(Change::Grant { role: role.clone(), permission });
        changes.push(Change::GrantRole { user: "ada".to_owned(), role });
    }
    changes.push(Change::Enable { secret: Secret::default() });
    let changed = |auth: Auth, change: &Change| auth.after(change).expect("the change is valid");
    changes.iter().fold(Auth::default(), changed)
}

fn authorize(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("users/authorize a put/roles");
    for roles in [1, 100, 10_000] {
        let auth = with_roles(roles);
        let caller = Caller::User { name: "ada".to_owned(), auth_revision: auth.revision() };
        let put = Put { key: "service/00000/name".into(), ..Put::default() };
        group.bench_function(BenchmarkId::from_parameter(roles), |bencher| {
            bencher.iter(|| assert_eq!(auth.check(&caller, &put, &()), Ok(Ok(()))));
        });
    }
    group.finish();
}
