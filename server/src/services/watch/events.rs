//! Polls a watch stream for events, on a blocking thread if they are not in the page cache.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use revd_mvcc::{Fatal, WatchResponse, WatchStream};

use crate::grpc::BATCH_BYTES;
use crate::limits::{Account, ReadClass, Reservation};
use crate::services::blocking;
use crate::status::Status;

/// A response, and the IDs of the other watchers that receive it.
type Events = Result<(WatchResponse, Vec<i64>), Fatal>;

/// Events are charged while they are read. Afterwards the connection charges them.
type Charged = (Poll<Events>, Option<Reservation>);

type ColdRead = Pin<Box<dyn Future<Output = Result<Charged, Status>> + Send>>;

/// Holds the stream's poll on a blocking thread, while there is one.
#[derive(Default)]
pub(super) struct EventReader(Option<ColdRead>);

impl EventReader {
    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        stream: &Arc<WatchStream>,
        account: &Account,
    ) -> Poll<Result<Events, Status>> {
        loop {
            if let Some(cold) = &mut self.0 {
                let done = ready!(cold.as_mut().poll(cx));
                self.0 = None;
                if let (Poll::Ready(events), _) = done? {
                    return Poll::Ready(Ok(events));
                }
            }
            match ready!(read(stream, account, cx.waker(), false).0) {
                Err(why) if why.is_not_cached() => {}
                events => return Poll::Ready(Ok(events)),
            }
            let (stream, account) = (Arc::clone(stream), account.clone());
            self.0 = Some(Box::pin(async move {
                // If this finds no events, the poll above registers the task's waker.
                let (permits, waker) = (account.clone(), Waker::noop());
                let read = move |_: &_| read(&stream, &account, waker, true);
                blocking::once(&permits, ReadClass::ShortCold, read).await
            }));
        }
    }
}

fn read(stream: &WatchStream, account: &Account, waker: &Waker, may_wait: bool) -> Charged {
    let (mut others, mut charge) = (Vec::new(), None);
    let mut reserve =
        |bytes| charge.get_or_insert_with(|| Reservation::new(account)).resize(bytes).is_ok();
    let poll = if may_wait { WatchStream::poll_within } else { WatchStream::poll_cached };
    let polled = poll(stream, waker, BATCH_BYTES, &mut others, &mut reserve);
    (polled.map_ok(|response| (response, others)), charge)
}
