//! `tracing`'s macros, with the log targets that the manual names.
//!
//! Operators filter by target, as in `info,quorate_node::consensus=debug`. A target is normally the
//! module path, which changes when a file moves. These macros replace the name of an internal crate
//! with that of the public one, and leave out the folder of a subject.

/// The beginning of a module path, and the beginning of its target. The first match counts.
const PREFIXES: &[(&str, &str)] = &[
    ("quorate_client::access::", "quorate_client::"),
    ("quorate_client::allocations::", "quorate_client::"),
    ("quorate_client::cluster::", "quorate_client::"),
    ("quorate_client::connections::", "quorate_client::"),
    ("quorate_client::dataflow::", "quorate_client::"),
    ("quorate_client::keys::", "quorate_client::"),
    ("quorate_client::registry::", "quorate_client::"),
    ("quorate_client::sessions::", "quorate_client::"),
    ("quorate_client::streams::", "quorate_client::"),
    ("quorate_grpc::service::access::", "quorate_node::service::"),
    ("quorate_grpc::service::allocations::", "quorate_node::service::"),
    ("quorate_grpc::service::call::", "quorate_node::service::"),
    ("quorate_grpc::service::cluster::", "quorate_node::service::"),
    ("quorate_grpc::service::connections::", "quorate_node::service::"),
    ("quorate_grpc::service::dataflow::", "quorate_node::service::"),
    ("quorate_grpc::service::keys::", "quorate_node::service::"),
    ("quorate_grpc::service::registry::", "quorate_node::service::"),
    ("quorate_grpc::service::sessions::", "quorate_node::service::"),
    ("quorate_grpc::service::streams::", "quorate_node::service::"),
    ("quorate_commands", "quorate"),
    ("quorate_replica", "quorate_node"),
    ("quorate_control", "quorate_node"),
    ("quorate_grpc", "quorate_node"),
    ("quorate_web", "quorate_node::http"),
    ("quorate_etcd_server", "quorate_node::service::etcd"),
];

/// The log target of a module, computed at compile time.
#[derive(Debug)]
pub struct Target {
    bytes: [u8; 96],
    length: usize,
}

impl Target {
    /// Returns the target for a module path.
    #[must_use]
    pub const fn of(module: &str) -> Self {
        let (mut target, mut rest) = (Self { bytes: [0; 96], length: 0 }, module.as_bytes());
        let mut at = 0;
        while at < PREFIXES.len() {
            let (from, to) = PREFIXES[at];
            if let Some(path) = strip_prefix(module.as_bytes(), from.as_bytes()) {
                target.push(to.as_bytes());
                rest = path;
                break;
            }
            at += 1;
        }
        target.push(rest);
        target
    }

    const fn push(&mut self, mut text: &[u8]) {
        while let [byte, rest @ ..] = text {
            self.bytes[self.length] = *byte;
            (self.length, text) = (self.length + 1, rest);
        }
    }

    /// Returns the target as text.
    #[must_use]
    pub const fn as_str(&self) -> &str {
        match str::from_utf8(self.bytes.split_at(self.length).0) {
            Ok(text) => text,
            Err(_) => unreachable!(),
        }
    }
}

const fn strip_prefix<'a>(text: &'a [u8], prefix: &[u8]) -> Option<&'a [u8]> {
    match (text, prefix) {
        (_, []) => Some(text),
        ([one, text @ ..], [other, prefix @ ..]) if *one == *other => strip_prefix(text, prefix),
        _ => None,
    }
}

/// The log target of the calling module.
#[macro_export]
macro_rules! log_target {
    () => {{
        const TARGET: &$crate::log::Target = &$crate::log::Target::of(module_path!());
        TARGET.as_str()
    }};
}

/// Like `tracing::debug`, with the documented target.
#[macro_export]
macro_rules! log_debug {
    ($($event:tt)+) => { $crate::log::tracing::debug!(target: $crate::log::target!(), $($event)+) };
}

/// Like `tracing::info`, with the documented target.
#[macro_export]
macro_rules! log_info {
    ($($event:tt)+) => { $crate::log::tracing::info!(target: $crate::log::target!(), $($event)+) };
}

/// Like `tracing::warn`, with the documented target.
#[macro_export]
macro_rules! log_warn {
    ($($event:tt)+) => { $crate::log::tracing::warn!(target: $crate::log::target!(), $($event)+) };
}

/// Like `tracing::error`, with the documented target.
#[macro_export]
macro_rules! log_error {
    ($($event:tt)+) => { $crate::log::tracing::error!(target: $crate::log::target!(), $($event)+) };
}

#[doc(hidden)]
pub use tracing;
pub use {
    log_debug as debug, log_error as error, log_info as info, log_target as target,
    log_warn as warn,
};

#[cfg(test)]
mod tests {
    use super::Target;

    #[test]
    fn targets_are_the_released_ones() {
        assert_eq!(log_target!(), "quorate_platform::log::tests");
        for (module, target) in [
            ("quorate_replica::consensus", "quorate_node::consensus"),
            ("quorate_web::data", "quorate_node::http::data"),
            ("quorate_grpc::service::call::slow", "quorate_node::service::slow"),
            ("quorate_grpc::service::cluster", "quorate_node::service::cluster"),
            ("quorate_client::sessions::locks::queue", "quorate_client::locks::queue"),
            ("quorate_client::call::attempts", "quorate_client::call::attempts"),
            ("host::a", "host::a"),
        ] {
            assert_eq!(Target::of(module).as_str(), target);
        }
    }
}
