//! Checks a backup or a survivor against the members that still run, before anything is written.
//!
//! A refusal only saves the operator a start: unreachable members are missed here, and the new cluster
//! asks again before it serves.

use std::{collections::BTreeSet, fmt, sync::Arc, time::Duration};

use futures::future::join_all;
use quorate_core::{ClusterId, MemberId, State, internal::restore::Waits};
use quorate_proto::v1::{CompareRequest, Lineage};
use quorate_storage::{Disk, internal::Contents};
use quorate_tls::TlsError;

use super::{internal::Options, stated_address};
use crate::{
    bootstrap::{lineage, rivalry},
    config::{self, Config},
    consensus::membership::rivals::{Report, Side, by_cluster, inherited_write, is_quorum},
    security::Security,
    transport::{
        Lane, Transport,
        grpc::{GrpcTransport, Timing},
    },
};

/// Why a command does not replace a cluster.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{reason}")]
#[non_exhaustive]
pub struct Refusal {
    /// What it has found.
    pub reason: String,
    /// What to do instead.
    pub remedy: &'static str,
}

/// Asks the coordinators at known addresses for their state. The default asks none.
#[derive(Default)]
pub struct Prober {
    transport: Option<Arc<dyn Transport>>,
    timeout: Duration,
    addresses: Vec<String>,
    /// The peer addresses of the members that are written.
    own: Vec<String>,
}

impl fmt::Debug for Prober {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Prober").field("addresses", &self.addresses).finish_non_exhaustive()
    }
}

impl Prober {
    /// A prober of these addresses, with the default timeout.
    pub fn new(transport: Arc<dyn Transport>, addresses: Vec<String>) -> Self {
        let timeout = 2 * config::Raft::default().call_max();
        Self { transport: Some(transport), timeout, addresses, own: Vec::new() }
    }

    /// A prober of the addresses in these configurations. Peers with TLS respond only to the certificate
    /// of the first.
    ///
    /// # Errors
    /// Fails if that certificate cannot be used.
    pub fn of(servers: &[Config]) -> Result<Self, TlsError> {
        let security = servers.first().map(Security::open).transpose()?.unwrap_or_default();
        let raft = servers.first().map_or_else(config::Raft::default, |it| it.raft.clone());
        let transport = GrpcTransport::secured(Timing::of(raft.election_max()), &security);
        let seeds = servers.iter().flat_map(|it| &it.seeds).flat_map(|it| it.addresses.clone());
        let peers = servers.iter().flat_map(|it| it.cluster.peers()).map(|(_, it)| it);
        Ok(Self {
            timeout: 2 * raft.call_max(),
            own: servers.iter().map(|it| stated_address(it).peer).collect(),
            ..Self::new(Arc::new(transport), seeds.chain(peers).collect())
        })
    }

    /// Adds addresses to ask.
    #[must_use]
    pub fn with_addresses(mut self, addresses: Vec<String>) -> Self {
        self.addresses.extend(addresses);
        self
    }

    /// Returns whether a majority of some cluster's voters responds.
    pub async fn finds_quorum(&self) -> bool {
        let reports = self.probe(&[], &mut Vec::new()).await;
        by_cluster(reports).values().any(|reports| is_quorum(reports))
    }

    pub(super) async fn ask(
        &self,
        address: &str,
        request: CompareRequest,
    ) -> Result<Option<Report>, String> {
        let Some(transport) = &self.transport else { return Ok(None) };
        let peer = transport.peer(MemberId(0), address, Lane::Control);
        Report::ask(peer.as_ref(), address, request, self.timeout).await
    }

    /// Asks the configured addresses and `more`, then the members that these know. Adds a warning
    /// for each that may run, but cannot be asked.
    pub(super) async fn probe(&self, more: &[String], warnings: &mut Vec<String>) -> Vec<Report> {
        let (mut reports, mut asked) = (Vec::<Report>::new(), BTreeSet::from([String::new()]));
        for _ in 0..3 {
            let known = reports.iter().flat_map(Report::contacts);
            let all = self.addresses.iter().chain(&self.own).chain(more).chain(known);
            let new: Vec<_> = all.filter(|it| asked.insert((*it).clone())).cloned().collect();
            let asking = new.iter().map(|it| self.ask(it, CompareRequest::default()));
            for (address, result) in new.iter().zip(join_all(asking).await) {
                match result {
                    Ok(report) => reports.extend(report),
                    Err(_) if self.own.contains(address) => {}
                    Err(cause) => warnings.push(format!(
                        "cannot check whether a member runs at {address}: {cause}; with TLS, \
                         members respond only to the certificate in --config"
                    )),
                }
            }
        }
        reports
    }
}

/// The checked data of a new cluster.
#[derive(Debug)]
pub struct Source {
    pub(super) state: State,
    pub(super) name: String,
    pub(super) options: Options,
    pub(super) lineage: Lineage,
    /// What the operator should know of the members that run.
    pub warnings: Vec<String>,
}

impl Source {
    /// Checks the state of a backup. `joined`: the cluster whose further members are restored.
    ///
    /// # Errors
    /// Refuses if a cluster has a running quorum, or a running member that may have newer data.
    pub async fn of_backup(
        (state, name): (State, String),
        joined: Option<ClusterId>,
        prober: &Prober,
        options: Options,
    ) -> Result<Self, Refusal> {
        let (former, revision) = (state.identity().cluster_id, state.revision().get());
        let waits = Waits::of_stale(&state);
        let mut source = Self::new(state, name, options, waits);
        let mut reports = prober.probe(&[], &mut source.warnings).await;
        reports.retain(|it| Some(it.cluster()) != joined);
        // Such a directory cannot be used while that coordinator runs: it is a drill, or a preparation.
        let is_taken = |own: &String| reports.iter().any(|it| it.address == *own);
        let is_spare = !prober.own.is_empty() && prober.own.iter().all(is_taken);
        for (cluster, side, members) in source.rivals(reports) {
            let is_newer = |it: &Report| {
                let has_unapplied = it.last_log().is_some_and(|(_, at)| at > it.wire.applied_index);
                cluster != former || has_unapplied || it.wire.last_write_revision > revision
            };
            let (reason, remedy) = if side.has_running_quorum {
                let remedy = "to bring back one member, start it with an empty data directory (with \
                              node.id, run `quorate member rejoin --config FILE`); to replace \
                              the cluster, stop all its members first";
                (has_quorum(cluster, &members), remedy)
            } else if members.iter().any(is_newer) {
                let running = named(&members);
                let reason = format!(
                    "cluster {cluster} may have newer data than the backup; running: {running}"
                );
                (
                    reason,
                    "run `quorate recover --config FILE` on one of those members instead, or stop \
                     them first",
                )
            } else {
                source.warn_of(&members);
                continue;
            };
            if is_spare && !options.is_forced {
                source
                    .warnings
                    .push(format!("{reason}. Stop its members before you use this data"));
            } else {
                source.refuse(cluster, reason, remedy)?;
            }
        }
        Ok(source)
    }

    /// Checks the contents of a stopped member's disk.
    ///
    /// # Errors
    /// Refuses if the cluster needs no recovery, has been replaced, or has a better survivor.
    pub async fn of_survivor(
        (contents, disk): (&Contents, &dyn Disk),
        prober: &Prober,
        options: Options,
    ) -> Result<Self, Refusal> {
        let Contents { identity, state, membership, .. } = contents;
        let (own, me) = (identity.cluster_id, identity.member_id);
        // With one or two voters, each is in every quorum.
        let is_needed = |voters: &BTreeSet<u64>| voters.len() <= 2 && voters.contains(&me.get());
        let is_complete = contents.removal.is_none()
            && !options.is_forced
            && membership.get_joint_config().iter().any(is_needed);
        let waits = if is_complete { Waits::of_complete(state) } else { Waits::of_stale(state) };
        let mut source = Self::new(state.clone(), identity.cluster_name.clone(), options, waits);
        if let Some(earlier) = lineage::read(disk, identity) {
            source.inherit(earlier);
        }
        if options.is_forced {
            let yielded_to = rivalry::read(disk, own).yields_to;
            source.lineage.former_cluster_ids.extend(yielded_to.iter().map(|it| it.cluster_id));
        }
        let others = membership.nodes().filter(|(id, _)| **id != me.get());
        source.lineage.former_addresses.extend(others.map(|(_, node)| node.peer.clone()));
        let reports = prober.probe(&source.lineage.former_addresses, &mut source.warnings).await;
        for (cluster, side, members) in source.rivals(reports) {
            if cluster == own {
                source.compare_survivors(contents, members)?;
            } else if side.replaces(own) || side.has_running_quorum {
                let reason = match side.replaces(own) {
                    true => format!(
                        "cluster {own} was already replaced by cluster {cluster}, at {}",
                        members[0].address
                    ),
                    false => has_quorum(cluster, &members),
                };
                let remedy =
                    "empty this data directory and join that cluster, or stop that cluster first";
                source.refuse(cluster, reason, remedy)?;
            } else {
                source.warn_of(&members);
            }
        }
        Ok(source)
    }

    fn new(state: State, name: String, options: Options, waits: Waits) -> Self {
        let chosen = options.lease_wait.map(|it| u64::try_from(it.as_millis()).unwrap_or(u64::MAX));
        let mut lineage = Lineage {
            former_cluster_ids: vec![state.identity().cluster_id.get()],
            ..Default::default()
        };
        (lineage.is_forced, lineage.source_revision) = (options.is_forced, state.revision().get());
        lineage.source_writes = vec![inherited_write(&state, None)];
        lineage.lock_wait_ms = chosen.unwrap_or(waits.locks_ms);
        lineage.partition_wait_ms = chosen.unwrap_or(waits.partitions_ms);
        Self { state, name, options, lineage, warnings: Vec::new() }
    }

    /// Takes over the lineage of a survivor whose cluster was itself restored or recovered.
    fn inherit(&mut self, earlier: Lineage) {
        let Lineage { lock_wait_ms, partition_wait_ms, started_ms, .. } = earlier;
        let ends_ms = started_ms.saturating_add(lock_wait_ms.max(partition_wait_ms));
        // The time of the last log entry proves that the wait was over. This machine's clock may have jumped since.
        let is_waiting = started_ms == 0 || self.state.time_ms() < ends_ms;
        let lineage = &mut self.lineage;
        if is_waiting && self.options.lease_wait.is_none() {
            lineage.lock_wait_ms = lineage.lock_wait_ms.max(lock_wait_ms);
            lineage.partition_wait_ms = lineage.partition_wait_ms.max(partition_wait_ms);
        }
        lineage.source_writes = vec![inherited_write(&self.state, Some(&earlier))];
        lineage.source_writes.extend(earlier.source_writes);
        lineage.source_writes.dedup();
        lineage.former_cluster_ids.extend(earlier.former_cluster_ids);
        // A cluster that has served has had its own members since.
        if started_ms == 0 {
            lineage.former_addresses = earlier.former_addresses;
        }
    }

    /// The clusters that the new one would compete with, and their running members.
    fn rivals(&self, mut reports: Vec<Report>) -> Vec<(ClusterId, Side, Vec<Report>)> {
        // A member may respond at several addresses.
        let mut seen = BTreeSet::new();
        reports.retain(|it| seen.insert((it.cluster(), it.wire.member_id)));
        let planned = Side::planned(&self.name, &self.lineage.former_cluster_ids);
        let clusters = by_cluster(reports).into_iter().map(|(id, it)| (id, Side::of(&it), it));
        // Members that wait for the source's cluster must not prevent its recovery.
        let source = self.state.identity().cluster_id;
        let waits = |id, side: &Side| {
            id != source && !self.options.is_forced && side.yields_to.contains(&source)
        };
        clusters.filter(|(id, side, _)| planned.is_rival(side) && !waits(*id, side)).collect()
    }

    fn compare_survivors(&mut self, own: &Contents, others: Vec<Report>) -> Result<(), Refusal> {
        let (cluster, me) = (own.identity.cluster_id, own.identity.member_id);
        let report = Report::of_log((cluster, me), &own.membership, Some(own.last));
        let (term, index) = report.last_log().unwrap_or_default();
        let mut restarted = others.clone();
        restarted.extend(own.removal.is_none().then_some(report));
        if Side::of(&restarted).has_running_quorum {
            let remedy = "start this member instead; to recover anyway, stop the others first";
            return self.refuse(cluster, has_quorum(cluster, &others), remedy);
        }
        let is_newer = |it: &&Report| it.last_log() > Some((term, index));
        let Some(best) = others.iter().filter(is_newer).max_by_key(|it| it.last_log()) else {
            self.warn_of(&others);
            return Ok(());
        };
        let reason = format!(
            "{} has a newer log than this member, whose last entry is {term}/{index}",
            described(best)
        );
        self.refuse(
            cluster,
            reason,
            "recover that member instead: it may have acknowledged writes that this one lacks",
        )
    }

    fn warn_of(&mut self, members: &[Report]) {
        let warning = |it: &Report| format!("{} still runs: it will stop serving", described(it));
        self.warnings.extend(members.iter().map(warning));
    }

    /// Fails, unless the operator has chosen to replace `cluster` anyway.
    fn refuse(
        &mut self,
        cluster: ClusterId,
        reason: String,
        remedy: &'static str,
    ) -> Result<(), Refusal> {
        if !self.options.is_forced {
            return Err(Refusal { reason, remedy });
        }
        if !self.lineage.former_cluster_ids.contains(&cluster.get()) {
            self.lineage.former_cluster_ids.push(cluster.get());
        }
        self.warnings.push(format!("{reason}. That cluster will stop when the new one starts"));
        Ok(())
    }
}

fn has_quorum(cluster: ClusterId, members: &[Report]) -> String {
    format!("cluster {cluster} has not lost its quorum; running: {}", named(members))
}

fn named(members: &[Report]) -> String {
    let name = |it: &Report| format!("member {} at {}", it.wire.member_id, it.address);
    members.iter().map(name).collect::<Vec<_>>().join(", ")
}

/// Names a member and the end of its log, as term/index.
fn described(member: &Report) -> String {
    let log = match member.last_log() {
        Some((term, index)) => format!("last entry {term}/{index}"),
        None => "empty log".to_owned(),
    };
    format!("{} ({log})", named(std::slice::from_ref(member)))
}
