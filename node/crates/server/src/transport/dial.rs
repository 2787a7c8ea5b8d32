//! Opens client connections to another cluster, using this server's TLS configuration.

use revd_client::{ConnectError, Connection, Options};
use revd_net::tls::TlsContext;

/// Opens a connection. `tls` supplies the client certificate and verifies the servers.
pub(crate) async fn connect(
    tls: &TlsContext,
    options: Options,
) -> Result<Connection, ConnectError> {
    let dialler = tls.dialler();
    let dial = move |url: String| {
        let dialler = dialler.clone();
        async move { dialler.dial(&url).await }
    };
    Connection::open_with(options, dial).await
}
