//! What a member does about a lack of space. `docs/internals/disk-full.md` has the rules.
//!
//! `policy` decides, and has the only state. The event loop gives it measurements and failed
//! writes, and carries out its decisions. `margin` and `reserve_file` are space that the member
//! holds back, and `retrying_disk` spends the latter.
//! A *shortage* is a lack of quota or disk space. In a *stall*, accepted entries wait for space.

pub(crate) mod margin;
pub(crate) mod policy;
pub(crate) mod reserve_file;
pub(crate) mod retrying_disk;
