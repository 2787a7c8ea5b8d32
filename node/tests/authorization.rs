//! The authorization matrix: every gRPC method and HTTP route, called by every kind of caller, at
//! every port, in every mode of a real server.
//!
//! The expected outcomes are written by hand from docs/users.md and etcd's rules. They use nothing
//! of the server's own tables.
//!
//! | file | content |
//! | --- | --- |
//! | `operations` | each method and route, with the permission that it requires |
//! | `callers` | each kind of caller, the identity that it proves, and what that identity may do |
//! | `modes` | each mode and port, and what is served there; one test per mode |
//! | `completeness` | tests that fail if a method, route or mode is missing from these tables |
//! | `matrix` | sends the requests and checks the responses |
//! | `deployment`, `admin` | the processes of a mode, and root's client that prepares their data |
//! | `transport`, `messages` | gRPC, HTTP and websocket clients, and their message formats |

#![allow(clippy::unwrap_used, unreachable_pub, reason = "a test program of several files")]

#[path = "authorization/admin.rs"]
mod admin;
#[path = "authorization/callers.rs"]
mod callers;
#[path = "authorization/completeness.rs"]
mod completeness;
#[path = "authorization/deployment.rs"]
mod deployment;
#[path = "authorization/matrix.rs"]
mod matrix;
#[path = "authorization/messages.rs"]
mod messages;
#[path = "authorization/modes.rs"]
mod modes;
#[path = "authorization/operations.rs"]
mod operations;
mod support;
#[path = "authorization/transport.rs"]
mod transport;
