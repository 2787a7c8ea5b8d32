//! Polls a watch stream for events, on a blocking thread if they are not in the page cache, or if
//! one revision has too many of them for a step. Without memory for them, the stream waits.

use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use revd_mvcc::store::{Fatal, WatchResponse, WatchStream};
use revd_net::task::{BoxFuture, boxed};

use crate::errors;
use crate::grpc::BATCH_BYTES;
use crate::limits::{Account, Charge, Exhausted, Need, turn};
use crate::services::blocking::{self, Attempt};
use crate::status::Status;

/// A response, and the IDs of the other watchers that receive it.
type Events = Result<(WatchResponse, Vec<i64>), Fatal>;

/// The result of a poll, and its charge beyond what was granted.
type Charged = (Poll<Events>, Option<Charge>);

/// The charges for a response's events until it is encoded.
pub(super) type EventMemory = [Option<Charge>; 2];

enum Pending {
    Read(BoxFuture<'static, Result<Charged, Status>>),
    /// With the error for the stream if there is no memory.
    Memory(BoxFuture<'static, Result<Charge, Exhausted>>, Option<Fatal>),
}

/// Holds what a stream's poll is waiting for.
#[derive(Default)]
pub(super) struct EventReader {
    pending: Option<Pending>,
    /// The memory that the next response has waited for.
    granted: Option<Charge>,
}

impl EventReader {
    pub(super) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        stream: &Arc<WatchStream>,
        account: &Account,
    ) -> Poll<Result<(Events, EventMemory), Status>> {
        loop {
            let (polled, charge) = match &mut self.pending {
                Some(Pending::Memory(waiting, denial)) => {
                    let (granted, denial) = (ready!(waiting.as_mut().poll(cx)), denial.take());
                    self.pending = None;
                    match (granted, denial) {
                        (Err(_), Some(denial)) => (Poll::Ready(Err(denial)), None),
                        (granted, _) => {
                            self.granted = Some(granted.map_err(errors::exhausted)?);
                            continue;
                        }
                    }
                }
                Some(Pending::Read(running)) => {
                    let done = ready!(running.as_mut().poll(cx));
                    self.pending = None;
                    match self.unless_denied(done?, account) {
                        // The next poll registers the task's waker.
                        None | Some((Poll::Pending, _)) => continue,
                        Some(done) => done,
                    }
                }
                None => match self.start(cx, stream, account)? {
                    Some(done) => done,
                    None => continue,
                },
            };
            if polled.is_pending() {
                // Work that continues needs more than the least grant.
                self.granted.take_if(|granted| granted.bytes() <= BATCH_BYTES);
            }
            return polled.map(|events| Ok((events, [self.granted.take(), charge])));
        }
    }

    /// Polls on this thread. `None` if something is pending instead.
    fn start(
        &mut self,
        cx: &Context<'_>,
        stream: &Arc<WatchStream>,
        account: &Account,
    ) -> Result<Option<Charged>, Status> {
        let granted = self.granted.as_ref().map_or(0, Charge::bytes);
        if granted == 0 && account.is_budget_nearly_exhausted() {
            let waiting = boxed(account.clone().reserve(Need::Continue, BATCH_BYTES));
            self.pending = Some(Pending::Memory(waiting, None));
            return Ok(None);
        }
        let inline = |attempt: &_| Ok(read(stream, (account, granted), cx.waker(), attempt));
        let class = match blocking::inline_within(turn::STEP_UNITS, inline) {
            Ok(done) => return Ok(self.unless_denied(done?, account)),
            Err(class) => class,
        };
        let (stream, account) = (Arc::clone(stream), account.clone());
        self.pending = Some(Pending::Read(boxed(async move {
            let (permits, waker) = (account.clone(), Waker::noop());
            let read = move |attempt: &_| Ok(read(&stream, (&account, granted), waker, attempt));
            blocking::on_threads(&permits, class, read).await
        })));
        Ok(None)
    }

    /// Starts to wait if the poll has lacked memory.
    fn unless_denied(&mut self, done: Charged, account: &Account) -> Option<Charged> {
        let (Poll::Ready(Err(denial @ Fatal::EventsTooLarge { bytes, .. })), _) = done else {
            return Some(done);
        };
        // The response may have further events.
        let waiting = boxed(account.clone().reserve(Need::Start, 2 * bytes));
        (self.granted, self.pending) = (None, Some(Pending::Memory(waiting, Some(denial))));
        None
    }
}

fn read(
    stream: &WatchStream,
    (account, granted): (&Account, usize),
    waker: &Waker,
    attempt: &Attempt,
) -> Option<Charged> {
    let (mut others, mut charge) = (Vec::new(), None::<Charge>);
    let mut reserve = |bytes: usize| {
        if bytes <= granted.max(BATCH_BYTES) {
            charge = None;
            return true;
        }
        let charge = charge.get_or_insert_with(|| account.empty_charge());
        account.has_room_beyond(Need::Start, bytes, granted + charge.bytes())
            && charge.resize(bytes - granted).is_ok()
    };
    let (may_wait, limit) = (attempt.may_wait(), attempt.limit());
    match stream.poll_limited(waker, BATCH_BYTES, &mut others, &mut reserve, may_wait, limit) {
        Poll::Ready(Err(why)) if attempt.postpones(&why) => None,
        polled => Some((polled.map_ok(|response| (response, others)), charge)),
    }
}
