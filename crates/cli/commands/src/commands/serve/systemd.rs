//! Notifications for a unit of `Type=notify`. Source: `sd_notify(3)`.

use std::{env, os::unix::net::UnixDatagram};

use quorate_node::{Node, internal};
use quorate_platform::{log, net::unix_address};

/// Reports what the node waits for, until it is ready. So `systemctl restart` returns when the next member may stop.
pub(super) async fn report_readiness(node: &Node) -> ! {
    let report = |pending: &Option<&str>| {
        match pending {
            Some(what) => notify(&format!("STATUS=waiting for {what}")),
            None => notify("READY=1\nSTATUS=serving"),
        }
        pending.is_none()
    };
    drop(internal::pending(node).wait_for(report).await);
    std::future::pending().await
}

/// Sends a notification, if a service manager has asked for them.
pub(super) fn notify(state: &str) {
    let Some(name) = env::var_os("NOTIFY_SOCKET") else { return };
    let sent = UnixDatagram::unbound().and_then(|socket| {
        socket.set_nonblocking(true)?;
        socket.send_to_addr(state.as_bytes(), &unix_address(&name)?)
    });
    if let Err(error) = sent {
        log::warn!(%error, state, "cannot notify the service manager");
    }
}
