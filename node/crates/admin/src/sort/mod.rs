//! Sorts and joins more data than fits in memory, with temporary files.

mod sorter;
pub mod spool;
mod table;

pub use self::sorter::{Entry, Sorted, Sorter};
pub use self::table::{Row, Rows, Table};
