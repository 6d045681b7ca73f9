//! A proxy that knows nothing of what it carries: each connection goes to one of several servers,
//! and those that cannot be reached are left out for a while (etcd v3.5.17
//! `server/proxy/tcpproxy`).

mod choice;

use choice::Choice;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

use crate::addresses;
use crate::dns::Target;

/// How long a server may take to accept a connection. The next one is asked then.
const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause when no connection can be taken, for lack of files for instance.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

struct Proxy {
    choice: Choice,
    /// How long a server is left out.
    retry_delay: Duration,
}

/// Carries what comes to `listener`, for ever.
pub async fn run(listener: TcpListener, targets: Vec<Target>, retry_delay: Duration) {
    let proxy = Arc::new(Proxy { choice: Choice::new(targets), retry_delay });
    tokio::spawn(monitor(proxy.clone()));
    loop {
        match listener.accept().await {
            Ok((socket, _)) => {
                tokio::spawn(carry(proxy.clone(), socket));
            }
            Err(error) => {
                tracing::warn!(%error, "failed to accept a connection");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

async fn dial(target: &Target) -> std::io::Result<TcpStream> {
    let connecting = async {
        let addresses = addresses::find(&target.host, target.port).await?;
        TcpStream::connect(addresses.as_slice()).await
    };
    let socket = timeout(DIAL_TIMEOUT, connecting).await??;
    // What is small has been held back already where it was worth it.
    socket.set_nodelay(true)?;
    Ok(socket)
}

async fn carry(proxy: Arc<Proxy>, mut client: TcpStream) {
    while let Some((place, target)) = proxy.choice.pick() {
        let address = target.address();
        match dial(&target).await {
            Ok(mut server) => {
                let _ = client.set_nodelay(true);
                // Who breaks off has told the other side by it.
                let _ = copy_bidirectional(&mut client, &mut server).await;
                return;
            }
            Err(error) => {
                proxy.choice.leave_out(place);
                let interval = proxy.retry_delay;
                tracing::warn!(address, ?interval, %error, "deactivated endpoint");
            }
        }
    }
}

/// Asks those that are left out again.
async fn monitor(proxy: Arc<Proxy>) {
    loop {
        sleep(proxy.retry_delay).await;
        for (place, target) in proxy.choice.left_out() {
            let address = target.address();
            match dial(&target).await {
                Ok(_) => {
                    proxy.choice.take_in(place);
                    tracing::info!(address, "activated");
                }
                Err(error) => {
                    tracing::warn!(
                        address,
                        %error,
                        "failed to activate endpoint (stay inactive for another interval)"
                    );
                }
            }
        }
    }
}
