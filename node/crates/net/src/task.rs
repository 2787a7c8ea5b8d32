//! Type erasure for tasks, which shortens builds.
//!
//! tokio's task code is compiled again for each type of future or closure that is spawned. And the
//! body of an `async fn` is compiled in each crate that awaits it, unless a plain `fn` boxes it.

use std::any::Any;
use std::pin::Pin;

use tokio::task::JoinError;

/// A future whose type depends only on its output.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Erases the type of a future.
pub fn boxed<'a, T>(future: impl Future<Output = T> + Send + 'a) -> BoxFuture<'a, T> {
    Box::pin(future)
}

/// Like [`tokio::task::spawn_blocking`], with one task type for all closures. The work starts at
/// once, and continues if the future is dropped.
///
/// # Errors
/// The work has panicked, or the runtime has shut down before it started.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = Result<T, JoinError>> {
    let work: Box<dyn FnOnce() -> Box<dyn Any + Send> + Send> = Box::new(|| Box::new(work()));
    let task = tokio::task::spawn_blocking(work);
    async { Ok(*task.await?.downcast().expect("the work returns this type")) }
}
