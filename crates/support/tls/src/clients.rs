//! Remembers which certificates the clients of a server use, so that it can warn before they expire.
//!
//! A certificate is in use while a connection has it. A client that only connects briefly, such as a nightly job, is remembered
//! for a while afterwards, unless its holder has connected with a certificate that lasts longer.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::{Duration, SystemTime},
};

use crate::{certificate::Certificate, reload::lock};

/// How long a certificate is remembered after its last connection has closed: long enough for a daily job.
const REMEMBERED: Duration = Duration::from_secs(25 * 60 * 60);

/// The client certificates in use. Clones share state.
#[derive(Debug, Clone, Default)]
pub struct ClientCertificates(Arc<Mutex<BTreeMap<String, Vec<Entry>>>>);

/// One certificate of a holder.
#[derive(Debug)]
struct Entry {
    certificate: Certificate,
    connections: usize,
    /// When a connection last closed. `None`: the holder has connected with a later certificate since this one last did.
    last_used: Option<SystemTime>,
}

/// Counts as a connection with a certificate until it is dropped.
#[derive(Debug)]
pub(crate) struct InUse {
    clients: ClientCertificates,
    certificate: Certificate,
}

impl ClientCertificates {
    /// Returns the certificates that are in use at `now`, and forgets the others.
    #[must_use]
    pub fn in_use(&self, now: SystemTime) -> Vec<Certificate> {
        let mut holders = lock(&self.0);
        holders.retain(|_, entries| {
            entries.retain(|entry| entry.is_in_use(now));
            !entries.is_empty()
        });
        holders.values().flatten().map(|entry| entry.certificate.clone()).collect()
    }

    pub(crate) fn connect(&self, certificate: Certificate) -> InUse {
        let now = SystemTime::now();
        let mut holders = lock(&self.0);
        let entries = holders.entry(holder_of(&certificate).to_owned()).or_default();
        for entry in entries.iter_mut() {
            if entry.certificate.valid_until < certificate.valid_until {
                entry.last_used = None;
            }
        }
        entries.retain(|entry| entry.is_in_use(now));

        match entries.iter_mut().find(|entry| entry.certificate == certificate) {
            Some(entry) => {
                entry.connections += 1;
                entry.last_used = Some(now);
            }
            None => {
                let certificate = certificate.clone();
                entries.push(Entry { certificate, connections: 1, last_used: Some(now) });
            }
        }
        InUse { clients: self.clone(), certificate }
    }
}

impl Entry {
    fn is_in_use(&self, now: SystemTime) -> bool {
        self.connections > 0 || self.last_used.is_some_and(|at| now < at + REMEMBERED)
    }
}

impl Drop for InUse {
    fn drop(&mut self) {
        let mut holders = lock(&self.clients.0);
        let mut entries = holders.get_mut(holder_of(&self.certificate)).into_iter().flatten();
        if let Some(entry) = entries.find(|entry| entry.certificate == self.certificate) {
            entry.connections -= 1;
            entry.last_used = entry.last_used.map(|_| SystemTime::now());
        }
    }
}

fn holder_of(certificate: &Certificate) -> &str {
    certificate.holder().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn certificate(holder: &str, days: u64) -> Certificate {
        Certificate {
            names: vec![holder.to_owned()],
            common_name: None,
            valid_from: SystemTime::UNIX_EPOCH,
            valid_until: SystemTime::UNIX_EPOCH + Duration::from_secs(days * 86_400),
            is_server: false,
        }
    }

    #[test]
    fn a_certificate_is_in_use_until_its_last_connection_is_replaced_or_long_closed() {
        let clients = ClientCertificates::default();
        let now = SystemTime::now();
        let [old, renewed, job] =
            [("web", 1), ("web", 9), ("job", 1)].map(|it| certificate(it.0, it.1));

        drop(clients.connect(job.clone()));
        let forgotten_copy = clients.connect(old.clone());
        let _renewed_copy = clients.connect(renewed.clone());
        assert_eq!(clients.in_use(now), [job.clone(), old, renewed.clone()]);

        drop(forgotten_copy);
        assert_eq!(clients.in_use(now), [job, renewed.clone()]);
        assert_eq!(clients.in_use(now + 2 * REMEMBERED), [renewed]);
    }
}
