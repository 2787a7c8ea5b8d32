//! Reading an archive: what it can restore, the state at a position, and the changes between two.

mod choose;
mod damage;
mod position;
mod replay;
mod restore;
mod timeline;
mod verify;

pub use position::Position;
pub use timeline::{Moment, Span, Timeline};
pub use verify::Verification;
