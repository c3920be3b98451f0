//! The signals that `lock` and `pool run` forward to their command.

use std::io;

use futures::{FutureExt as _, future::select_all};
use quorate_platform::process::is_ignored;
use rustix::process::Signal;
use tokio::signal::unix::{Signal as Listener, SignalKind, signal};

const FORWARDED: [(Signal, &str); 5] = [
    (Signal::INT, "SIGINT"),
    (Signal::TERM, "SIGTERM"),
    (Signal::HUP, "SIGHUP"),
    (Signal::USR1, "SIGUSR1"),
    (Signal::USR2, "SIGUSR2"),
];

/// Listens for those signals, which then no longer end this process.
pub(in crate::commands) struct Signals(Vec<(Listener, Received)>);

/// A signal that has arrived.
#[derive(Debug, Clone, Copy)]
pub(in crate::commands) struct Received {
    pub(super) signal: Signal,
    pub(in crate::commands) name: &'static str,
}

impl Signals {
    /// Installs the handlers. A signal that `nohup` or the like has set to be ignored stays so, unless it is a stop.
    pub(in crate::commands) fn install() -> io::Result<Self> {
        let all = FORWARDED.map(|(signal, name)| Received { signal, name });
        let wanted = all.into_iter().filter(|it| it.is_stop() || !is_ignored(it.signal));
        let listen = |it: Received| Ok((signal(SignalKind::from_raw(it.signal.as_raw()))?, it));
        wanted.map(listen).collect::<io::Result<_>>().map(Self)
    }

    /// Waits for the next signal. Cancel safe.
    pub(in crate::commands) async fn next(&mut self) -> Received {
        let all = self.0.iter_mut().map(|(listener, it)| Box::pin(listener.recv().map(|_| *it)));
        select_all(all).await.0
    }
}

impl Received {
    pub(super) fn is_stop(self) -> bool {
        matches!(self.signal, Signal::INT | Signal::TERM)
    }
}
