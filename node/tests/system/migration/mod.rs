//! Tests migration between real etcd clusters and revd: in place, by snapshot restore, live, and
//! back to etcd with a backup.

mod backups;
mod differential;
mod group;
mod history;
mod in_place;
mod live;
mod restore;
mod state;
mod workload;
