//! The standard `grpc.health.v1.Health` service.
//!
//! Only the empty service name, which stands for the whole server, is known. Its status is
//! `NOT_SERVING` while the member is unavailable, so that clients that check it use other members.

use revd_api::health::health_check_response::ServingStatus;
use revd_api::health::{HealthCheckRequest, HealthCheckResponse};
use revd_net::task::boxed;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::checks::ServiceContext;
use crate::errors::EtcdError;
use crate::grpc::call::Call;
use crate::status::{Code, Status};

/// The handlers of the Health service.
pub(crate) struct HealthService {
    context: ServiceContext,
}

impl HealthService {
    pub(super) const fn new(context: ServiceContext) -> Self {
        Self { context }
    }
}

fn response(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse { status: status.into() }
}

const fn serving_status(is_available: bool) -> ServingStatus {
    if is_available { ServingStatus::Serving } else { ServingStatus::NotServing }
}

impl HealthService {
    pub(crate) async fn check(
        &self,
        call: Call<HealthCheckRequest>,
    ) -> Result<HealthCheckResponse, Status> {
        self.context.admit(&call)?;
        match call.message.service.as_str() {
            "" => Ok(response(serving_status(!self.context.member.is_unavailable()))),
            _ => Err(Status::new(Code::NotFound, "unknown service")),
        }
    }

    /// Sends the status, and then each change of it.
    pub(crate) async fn watch(
        &self,
        call: Call<HealthCheckRequest>,
    ) -> Result<ReceiverStream<Result<HealthCheckResponse, Status>>, Status> {
        let leader_loss = self.context.admit_stream(&call)?;
        let (is_known, member) = (call.message.service.is_empty(), self.context.member.clone());
        let (responses, stream) = mpsc::channel(1);
        tokio::spawn(boxed(async move {
            let mut leader_loss = std::pin::pin!(leader_loss);
            loop {
                let is_available = !member.is_unavailable();
                let status = match is_known {
                    true => serving_status(is_available),
                    false => ServingStatus::ServiceUnknown,
                };
                if responses.send(Ok(response(status))).await.is_err() {
                    return;
                }
                tokio::select! {
                    () = &mut leader_loss => break,
                    () = responses.closed() => return,
                    () = member.wait_for_availability(!is_available), if is_known => {}
                }
            }
            drop(responses.send(Err(EtcdError::NoLeader.into())).await);
        }));
        Ok(ReceiverStream::new(stream))
    }
}
