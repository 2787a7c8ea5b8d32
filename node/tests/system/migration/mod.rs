//! Moving data between real etcd clusters and revd.

mod backups;
mod differential;
mod following;
mod group;
mod history;
mod in_place;
mod restoring;
mod state;
mod workload;
