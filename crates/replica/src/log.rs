//! `tracing`'s macros, with the log targets of `quorate-node` and of the `quorate` command.
//!
//! Operators filter by target, as in `info,quorate_node::consensus=debug`. A target is normally the
//! module path, which begins with the name of the internal crate. These macros replace that name.

/// The beginning of a module path, and the beginning of its target.
const PREFIXES: [(&str, &str); 7] = [
    ("quorate_commands", "quorate"),
    ("quorate_replica", "quorate_node"),
    ("quorate_control", "quorate_node"),
    ("quorate_grpc", "quorate_node"),
    ("quorate_node_core", "quorate_node"),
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

/// Like `tracing::debug`, with the released target.
#[macro_export]
macro_rules! log_debug {
    ($($event:tt)+) => { $crate::log::tracing::debug!(target: $crate::log::target!(), $($event)+) };
}

/// Like `tracing::info`, with the released target.
#[macro_export]
macro_rules! log_info {
    ($($event:tt)+) => { $crate::log::tracing::info!(target: $crate::log::target!(), $($event)+) };
}

/// Like `tracing::warn`, with the released target.
#[macro_export]
macro_rules! log_warn {
    ($($event:tt)+) => { $crate::log::tracing::warn!(target: $crate::log::target!(), $($event)+) };
}

/// Like `tracing::error`, with the released target.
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
    fn targets_are_those_of_the_released_crate() {
        assert_eq!(log_target!(), "quorate_node::log::tests");
        assert_eq!(Target::of("quorate_web::data").as_str(), "quorate_node::http::data");
        assert_eq!(Target::of("host::a").as_str(), "host::a");
    }
}
