//! Lets the services delay or reject a call once its request is decoded, and counts its work.

use std::any::Any;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use revd_mvcc::internal::work;
use revd_net::task::BoxFuture;

use super::call::Call;
use super::exchange::{EncodedResponse, Work};
use super::traffic::Shape;
use crate::limits::clients::{Count, Meter, metered};
use crate::status::Status;

/// Resolves when a call may start.
pub(crate) type Delay = BoxFuture<'static, Result<(), Status>>;

/// Decides when calls start.
pub(crate) trait Admit {
    /// `None` if the call starts at once. A stream of requests has `()` as its request.
    fn admit(&self, call: &mut Call<()>, request: &dyn Any) -> Option<Delay>;
}

/// Starts `work` after the delay, if there is one.
pub(super) fn after(delay: Option<Delay>, shape: Shape, work: Work) -> Work {
    let Some(delay) = delay else { return work };
    Work::later(
        shape,
        async move { delay.await.map_or_else(|why| Work::Failed(why.into()), |()| work) },
    )
}

pin_project_lite::pin_project! {
    /// A unary handler whose work and response are counted.
    pub(super) struct Metered<F> {
        pub(super) meter: Option<Arc<Meter>>,
        #[pin]
        pub(super) handler: F,
    }
}

impl<F: Future<Output = Result<EncodedResponse, Status>>> Future for Metered<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        let polled = metered(this.meter.as_ref(), || this.handler.poll(cx));
        if let (Poll::Ready(Ok(response)), Some(meter)) = (&polled, this.meter) {
            count_response(meter, response);
        }
        polled
    }
}

fn count_response(meter: &Meter, EncodedResponse { first, records }: &EncodedResponse) {
    let (bytes, ready) = records.as_ref().map_or((0, 0), |it| (it.bytes, it.ready));
    meter.add(Count::ReadBytes, (first.len() + bytes) as u64);
    // The rest is copied later, on threads that know no meter.
    meter.add_work(((bytes - ready) / work::UNIT_BYTES) as u64);
}
