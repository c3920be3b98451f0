//! Decides whether a worker may open its ports, and which of them get TLS.
//!
//! Invariant: a port authenticates nobody only on a loopback address in a cluster without TLS, or
//! because the user has chosen that for this port.

use std::net::SocketAddr;

use quorate_client::access::security::Security;
use quorate_tls::{Acceptor, Mode};

use super::{WorkerError, WorkerOptions};
use crate::{components::Components, link::can_serve};

/// Returns whether a port at `address` may go without authentication only by the user's choice.
pub(crate) fn needs_authentication(address: SocketAddr, security: &Security) -> bool {
    security.is_secured() || !address.ip().to_canonical().is_loopback()
}

/// Checks all ports that the worker may open, and builds the acceptor for inbound links.
pub(super) fn checked_acceptor(
    options: &WorkerOptions,
    components: &Components,
    security: &Security,
) -> Result<Acceptor, WorkerError> {
    components.check_ports(security).map_err(WorkerError::OpenPort)?;
    if let Some(address) = options.metrics
        && needs_authentication(address, security)
        && !options.plain_metrics
    {
        return Err(WorkerError::OpenPort(format!(
            "the metrics port {address} accepts anyone, without authentication: if only trusted machines can reach it, \
             pass `--plain metrics` (in Rust, set `plain_metrics`)"
        )));
    }

    let secures = options.secures_links;
    let certificates =
        security.certificates().filter(|it| secures.unwrap_or_else(|| can_serve(it)));
    match (certificates, secures) {
        // Senders without a certificate present a ticket.
        (Some(certificates), _) => Ok(Acceptor::of_anybody(Mode::Tls, certificates.clone())?),
        (None, Some(true)) => Err(WorkerError::NoCertificate),
        (None, None) if needs_authentication(options.listen, security) => {
            Err(WorkerError::OpenPort(format!(
                "the message port {} accepts anyone, without authentication: use TLS and give the worker a server \
                 certificate (`quorate certificate worker NAME --address HOST`), or, if only trusted machines can reach it, \
                 pass `--plain messages` (in Python, `plain=True`; in Rust, `secures_links = Some(false)`)",
                options.listen
            )))
        }
        (None, _) => Ok(Acceptor::plain()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_port_beyond_loopback_needs_its_own_choice_to_be_plain() {
        let any: SocketAddr = "[::]:0".parse().unwrap();
        let refusal = |options: &WorkerOptions| {
            checked_acceptor(options, &Components::default(), &Security::default()).err()
        };
        assert!(refusal(&WorkerOptions::new("127.0.0.1:0".parse().unwrap())).is_none());

        let mut options = WorkerOptions::new(any);
        assert!(refusal(&options).unwrap().to_string().contains("--plain messages"));
        options.secures_links = Some(false);
        options.metrics = Some(any);
        assert!(refusal(&options).unwrap().to_string().contains("--plain metrics"));
        options.plain_metrics = true;
        assert!(refusal(&options).is_none());
    }
}
