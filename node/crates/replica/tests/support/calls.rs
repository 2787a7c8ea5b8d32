//! The calls that wait at a member, and their responses.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::rc::Rc;

use revd_mvcc::store::DeferredReads;
use revd_replica::event_loop::{self, CallError, WriteError, WriteResult};
use revd_replica::{Applied, Rejected, RequestId};

pub(crate) type CallId = usize;
pub(crate) type Request = event_loop::Request<Calls>;
pub(crate) type Responder<T> = event_loop::Responder<Calls, T>;

#[derive(Debug)]
pub(crate) enum Response {
    /// The state machine's result, or a rejection for lack of space.
    Applied(Result<Applied, Rejected>, Option<DeferredReads>),
    Done,
    /// The renewed lease's TTL; `None` if there is no such lease.
    Renewed(Option<i64>),
    /// The call has changed nothing, and never will.
    Failed(CallError),
    OutcomeUnknown,
}

impl Response {
    pub(crate) fn of_write(result: WriteResult) -> Self {
        match result {
            Ok((applied, reads)) => Self::Applied(Ok(applied), reads),
            Err(WriteError::NotApplied(CallError::Rejected(why))) => Self::Applied(Err(why), None),
            Err(WriteError::NotApplied(why)) => Self::Failed(why),
            Err(WriteError::OutcomeUnknown(_)) => Self::OutcomeUnknown,
        }
    }
}

#[derive(Clone, Default)]
pub(crate) struct Calls(Rc<RefCell<State>>);

#[derive(Default)]
struct State {
    /// The calls whose clients wait. A write has its request, and its cost against the quota.
    open: BTreeMap<CallId, Option<(RequestId, u64)>>,
    responses: Vec<(CallId, Response)>,
}

pub(crate) struct Sender<T> {
    calls: Calls,
    call: CallId,
    convert: fn(T) -> Response,
}

impl event_loop::Calls for Calls {
    type Sender<T> = Sender<T>;
    type Memory = Infallible;
    type Other = Infallible;

    fn send<T>(sender: Sender<T>, response: T) {
        if sender.calls.cancel(sender.call) {
            sender.calls.respond(sender.call, (sender.convert)(response));
        }
    }

    fn is_cancelled<T>(sender: &Sender<T>) -> bool {
        !sender.calls.0.borrow().open.contains_key(&sender.call)
    }
}

impl Calls {
    pub(crate) fn open<T>(&self, call: CallId, convert: fn(T) -> Response) -> Sender<T> {
        self.0.borrow_mut().open.insert(call, None);
        Sender { calls: self.clone(), call, convert }
    }

    pub(super) fn set_cost(&self, call: CallId, request: RequestId, cost: u64) {
        self.0.borrow_mut().open.insert(call, Some((request, cost)));
    }

    /// The cost of a write whose client waits.
    pub(super) fn cost(&self, request: RequestId) -> Option<u64> {
        self.0.borrow().open.values().flatten().find(|it| it.0 == request).map(|it| it.1)
    }

    /// Returns whether the call was still waiting.
    pub(crate) fn cancel(&self, call: CallId) -> bool {
        self.0.borrow_mut().open.remove(&call).is_some()
    }

    pub(crate) fn respond(&self, call: CallId, response: Response) {
        self.0.borrow_mut().responses.push((call, response));
    }

    pub(crate) fn take_responses(&self) -> Vec<(CallId, Response)> {
        std::mem::take(&mut self.0.borrow_mut().responses)
    }

    pub(crate) fn take_response(&self, call: CallId) -> Option<Response> {
        self.0.borrow_mut().responses.extract_if(.., |it| it.0 == call).last().map(|it| it.1)
    }
}
