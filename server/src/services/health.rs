//! The standard `grpc.health.v1.Health` service.
//!
//! Only the empty service name, which stands for the whole server, is known. Its status is always
//! `SERVING`.

use revd_api::health::health_check_response::ServingStatus;
use revd_api::health::{HealthCheckRequest, HealthCheckResponse};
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

impl HealthService {
    pub(crate) async fn check(
        &self,
        call: Call<HealthCheckRequest>,
    ) -> Result<HealthCheckResponse, Status> {
        self.context.admit(&call)?;
        match call.message.service.as_str() {
            "" => Ok(response(ServingStatus::Serving)),
            _ => Err(Status::new(Code::NotFound, "unknown service")),
        }
    }

    /// Sends the status once and keeps the stream open, because the status never changes.
    pub(crate) async fn watch(
        &self,
        call: Call<HealthCheckRequest>,
    ) -> Result<ReceiverStream<Result<HealthCheckResponse, Status>>, Status> {
        let leader_loss = self.context.admit_stream(&call)?;
        let request = call.message;
        let status = match request.service.as_str() {
            "" => ServingStatus::Serving,
            _ => ServingStatus::ServiceUnknown,
        };
        let (responses, stream) = mpsc::channel(1);
        tokio::spawn(async move {
            if responses.send(Ok(response(status))).await.is_err() {
                return;
            }
            tokio::select! {
                () = leader_loss => drop(responses.send(Err(EtcdError::NoLeader.into())).await),
                () = responses.closed() => {}
            }
        });
        Ok(ReceiverStream::new(stream))
    }
}
