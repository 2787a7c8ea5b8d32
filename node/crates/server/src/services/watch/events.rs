//! Polls a watch stream for events, on a blocking thread if they are not in the page cache, or if
//! one revision has too many of them for a step.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use revd_mvcc::store::{Fatal, WatchResponse, WatchStream};

use crate::grpc::BATCH_BYTES;
use crate::limits::{Account, Reservation, turn};
use crate::services::blocking::{self, Attempt};
use crate::status::Status;

/// A response, and the IDs of the other watchers that receive it.
type Events = Result<(WatchResponse, Vec<i64>), Fatal>;

/// Events are charged while they are read. Afterwards the connection charges them.
type Charged = (Poll<Events>, Option<Reservation>);

type BlockingPoll = Pin<Box<dyn Future<Output = Result<Charged, Status>> + Send>>;

/// Holds the stream's poll on a blocking thread, while there is one.
#[derive(Default)]
pub(super) struct EventReader(Option<BlockingPoll>);

impl EventReader {
    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        stream: &Arc<WatchStream>,
        account: &Account,
    ) -> Poll<Result<Events, Status>> {
        loop {
            if let Some(running) = &mut self.0 {
                let done = ready!(running.as_mut().poll(cx));
                self.0 = None;
                if let (Poll::Ready(events), _) = done? {
                    return Poll::Ready(Ok(events));
                }
            }
            let inline = |attempt: &_| Ok(read(stream, account, cx.waker(), attempt));
            let class = match blocking::inline_within(turn::STEP_UNITS, inline) {
                Ok(done) => return done?.0.map(Ok),
                Err(class) => class,
            };
            let (stream, account) = (Arc::clone(stream), account.clone());
            self.0 = Some(Box::pin(async move {
                // If this finds no events, the poll above registers the task's waker.
                let (permits, waker) = (account.clone(), Waker::noop());
                let read = move |attempt: &_| Ok(read(&stream, &account, waker, attempt));
                blocking::on_threads(&permits, class, read).await
            }));
        }
    }
}

fn read(
    stream: &WatchStream,
    account: &Account,
    waker: &Waker,
    attempt: &Attempt,
) -> Option<Charged> {
    let (mut others, mut charge) = (Vec::new(), None);
    let mut reserve =
        |bytes| charge.get_or_insert_with(|| Reservation::new(account)).resize(bytes).is_ok();
    let (may_wait, limit) = (attempt.may_wait(), attempt.limit());
    match stream.poll_limited(waker, BATCH_BYTES, &mut others, &mut reserve, may_wait, limit) {
        Poll::Ready(Err(why)) if attempt.postpones(&why) => None,
        polled => Some((polled.map_ok(|response| (response, others)), charge)),
    }
}
