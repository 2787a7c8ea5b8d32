//! The authorization matrix, which tests RBAC: every gRPC method and HTTP route, called by every
//! kind of caller, on every port, in every mode of a real server.
//!
//! The expected outcomes are derived from docs/guides/authentication.md and etcd's behaviour,
//! independently of the server's own tables.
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

mod admin;
mod callers;
mod completeness;
mod deployment;
mod matrix;
mod messages;
mod modes;
mod operations;
mod transport;
