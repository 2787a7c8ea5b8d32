//! Three workers update one account under a distributed lock, so that no update is lost.
//!
//! `cargo run -p revd-client --example lock`

use std::error::Error;
use std::time::Duration;

use revd_api::etcdserverpb::PutRequest;
use revd_client::{Client, Txn};
use revd_server::{Config, Server};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    let server = Server::start(Config::new("n1", dir.path())).await?;
    // For a remote cluster, pass `Connection::open(Options::new(["http://…"])).await?` instead.
    let client = Client::new(server.channel());
    client.put("account", "0").await?;

    let workers = ["ada", "grace", "emmy"].map(|name| {
        let client = client.clone();
        tokio::spawn(async move {
            // If this worker dies, its lock is released within 10 s, when the lease expires.
            let session = client.session(Duration::from_secs(10)).await?;
            let lock = session.lock("account").await?;
            let account = client.get("account").await?.unwrap_or_default();
            let sum: u64 = str::from_utf8(&account.value).unwrap_or("").parse().unwrap_or(0);

            // The write takes effect only if the lock is still held.
            let value = (sum + 10).to_string().into();
            let put = PutRequest { key: "account".into(), value, ..Default::default() };
            let written = client.txn(Txn::new().when(lock.is_held()).then(put)).await?.succeeded;
            println!("{name} read {sum}, written: {written}, fencing token: {}", lock.revision());
            lock.release().await?;
            session.end().await
        })
    });
    for worker in workers {
        worker.await??;
    }
    println!("{:?}", client.get("account").await?.unwrap_or_default().value);
    server.stop().await;
    Ok(())
}
