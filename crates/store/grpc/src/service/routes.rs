//! Assembles all services of the client address.

use std::sync::Arc;

use quorate_platform::task::inherit;
use quorate_proto::{
    DESCRIPTORS,
    internal::CLIENT_SERVICES,
    v1::{
        access_service_server::AccessServiceServer, cluster_service_server::ClusterServiceServer,
        connection_service_server::ConnectionServiceServer,
        definition_service_server::DefinitionServiceServer,
        eviction_service_server::EvictionServiceServer, expiry_service_server::ExpiryServiceServer,
        export_service_server::ExportServiceServer, holder_service_server::HolderServiceServer,
        list_service_server::ListServiceServer, network_service_server::NetworkServiceServer,
        ownership_service_server::OwnershipServiceServer,
        partition_service_server::PartitionServiceServer, pool_service_server::PoolServiceServer,
        quota_service_server::QuotaServiceServer, replica_service_server::ReplicaServiceServer,
        resource_service_server::ResourceServiceServer, roster_service_server::RosterServiceServer,
        sender_service_server::SenderServiceServer, session_service_server::SessionServiceServer,
        snapshot_service_server::SnapshotServiceServer, store_service_server::StoreServiceServer,
        token_service_server::TokenServiceServer, worker_service_server::WorkerServiceServer,
    },
};
use quorate_replica::{security::Security, vitals::Vitals};
use tonic::{Status, service::Routes};
use tower::Layer as _;

use super::{
    Context,
    access::{Access, quotas::Quotas, tokens::Tokens},
    allocations::{pools::Leases, resources::Pools},
    call::{
        CallLayer, Called,
        admission::Admission,
        audit::Audit,
        decoding::OWN_SCHEMA,
        dispatch::Dispatch,
        pipeline::Pipelines,
        read::Reader,
        request_memory::RequestMemory,
        request_size::{NAME_LISTS, large_bytes_max},
        slow::SlowLog,
        write::Writer,
    },
    cluster::{Cluster, health, snapshot::Snapshots},
    connections::Connections,
    dataflow::senders::Senders,
    keys::{direct::DirectStore, export::Exports, store::Store},
    registry::{
        heartbeat::Heartbeats, holders::Holders, load_reports::LoadReports, network::Networks,
        ownership::Policies, partitions::Partitions, standbys::Replicas, workers::Workers,
    },
    sessions::{Sessions, evictions::Evictions},
    streams::lists::Lists,
};
use crate::watch::{WatchServer, Watches};

/// Maximum size of a health request, which needs no authentication.
const HEALTH_BYTES_MAX: usize = 1 << 10;

/// What etcd's services share with ours, so that both count against the same limits.
pub struct SharedServices {
    /// The session service, with its reader and writer.
    pub sessions: Sessions,
    /// The open change streams.
    pub watches: Watches,
    /// The log of denied calls.
    pub audit: Audit,
    /// Admission control and metrics for a call.
    pub layer: CallLayer,
}

/// All services but etcd's. The routes end in these, and a caller that knows its path can skip the routes.
pub type OwnServices = Called<Dispatch>;

/// Builds the client services, including health and reflection, for a tonic server. Spawns their
/// background tasks.
#[must_use]
pub fn client_routes(context: &Context) -> Routes {
    let data_dir = context.config.node.data_dir.clone();
    let vitals = Vitals::new(context.coordinator.store(), data_dir, String::new());
    routes_with(context, vitals, (&Security::default(), None), None).0
}

/// Like [`client_routes`], for a coordinator that has a web UI and may serve etcd's API.
pub fn routes_with(
    context: &Context,
    vitals: Vitals,
    (security, slow_request_ms): (&Security, Option<u64>),
    etcd: Option<&dyn Fn(SharedServices) -> axum::Router>,
) -> (Routes, OwnServices, DirectStore) {
    let Context { coordinator, config, tasks, shutdown, .. } = context;
    let (limits, response_bytes_max) = (&config.limits, config.limits.response_bytes_max);
    count_leaders(context);
    let (watches, audit) = (start_watches(context), Audit::default());
    let (reader, writer) = (Reader::new(context, watches.scans()), Writer::new(context));
    let layer = call_layer(context, audit.clone(), slow_request_ms);
    let pipelines = Pipelines::new(context, audit.clone(), &layer);
    let store =
        Store { reader: reader.clone(), writer: writer.clone(), response_bytes_max, pipelines };
    let direct = DirectStore::new(&store, context);
    let cluster = cluster_service(context, reader.clone(), vitals);
    let sessions = session_service(context, reader.clone(), writer.clone());
    let pools = Pools { reader: reader.clone(), writer: writer.clone(), response_bytes_max };
    let networks = Networks { reader: reader.clone(), writer: writer.clone() };
    let loads = LoadReports::start(coordinator.clone(), tasks, shutdown.clone());
    let heartbeats = Heartbeats::new(sessions.clone(), watches.clone(), loads.clone());
    let workers = Workers { reader: reader.clone(), writer: writer.clone(), loads };
    let partitions = Partitions { reader: reader.clone(), writer: writer.clone(), heartbeats };
    let partitions = PartitionServiceServer::new(partitions);
    let snapshots = Snapshots::new(context, reader.clone());
    let exports = Exports::new(context, reader.clone());
    let access = Access { reader: reader.clone(), writer: writer.clone() };
    let quotas = Quotas { reader: reader.clone(), writer: writer.clone() };
    let policies = Policies { reader: reader.clone(), writer: writer.clone() };
    let evictions = Evictions { writer: writer.clone() };
    let holders = Holders { reader: reader.clone(), writer: writer.clone() };
    let replicas = Replicas { reader: reader.clone(), writer: writer.clone() };
    let senders = Senders::new(reader.clone(), security);
    let lists = Lists::start(context, reader.clone());
    let connections = Connections { reader, writer };
    let leases = Leases::new(context, sessions.clone(), watches.clone());
    let tokens = Tokens { reader: connections.reader.clone(), uses: security.token_uses() };
    let shared = |sessions, watches, layer| SharedServices { sessions, watches, audit, layer };
    let etcd = etcd.map(|router| router(shared(sessions.clone(), watches.clone(), layer.clone())));
    let (bytes_max, large) = (limits.request_bytes_max, large_bytes_max(limits));

    let routes = Dispatch::default()
        .add_service(ExpiryServiceServer::new(store.clone()).max_decoding_message_size(bytes_max))
        .add_service(StoreServiceServer::new(store).max_decoding_message_size(bytes_max))
        .add_service(WatchServer::new(watches))
        .add_service(ListServiceServer::new(lists).max_decoding_message_size(bytes_max))
        .add_service(SessionServiceServer::new(sessions).max_decoding_message_size(bytes_max))
        .add_service(EvictionServiceServer::new(evictions).max_decoding_message_size(bytes_max))
        .add_service(NetworkServiceServer::new(networks.clone()).max_decoding_message_size(large))
        .add_service(DefinitionServiceServer::new(networks).max_decoding_message_size(large))
        .add_methods(&NAME_LISTS, partitions.clone().max_decoding_message_size(large))
        .add_service(partitions.max_decoding_message_size(bytes_max))
        .add_service(OwnershipServiceServer::new(policies).max_decoding_message_size(bytes_max))
        .add_service(HolderServiceServer::new(holders).max_decoding_message_size(bytes_max))
        .add_service(ReplicaServiceServer::new(replicas).max_decoding_message_size(bytes_max))
        .add_service(WorkerServiceServer::new(workers).max_decoding_message_size(bytes_max))
        .add_service(ConnectionServiceServer::new(connections).max_decoding_message_size(bytes_max))
        .add_service(ResourceServiceServer::new(pools).max_decoding_message_size(bytes_max))
        .add_service(PoolServiceServer::new(leases).max_decoding_message_size(bytes_max))
        .add_service(RosterServiceServer::new(cluster.clone()).max_decoding_message_size(bytes_max))
        .add_service(ClusterServiceServer::new(cluster).max_decoding_message_size(bytes_max))
        .add_service(AccessServiceServer::new(access).max_decoding_message_size(bytes_max))
        .add_service(QuotaServiceServer::new(quotas).max_decoding_message_size(bytes_max))
        .add_service(SenderServiceServer::new(senders).max_decoding_message_size(bytes_max))
        .add_service(ExportServiceServer::new(exports).max_decoding_message_size(bytes_max))
        .add_service(TokenServiceServer::new(tokens).max_decoding_message_size(bytes_max))
        .add_service(SnapshotServiceServer::new(snapshots).max_decoding_message_size(bytes_max));
    let own = layer.layer(add_reflection(add_health(routes, context)));
    let all = etcd.unwrap_or_else(etcd_off).fallback_service(own.clone());
    (Routes::from(all).prepare(), own, direct)
}

fn count_leaders(Context { coordinator, metrics, tasks, shutdown, .. }: &Context) {
    let following = metrics.leaders.clone().follow(coordinator.clone(), shutdown.clone());
    tasks.spawn(inherit(coordinator.store().critical("changes of leader", shutdown, following)));
}

fn cluster_service(context: &Context, reader: Reader, vitals: Vitals) -> Cluster {
    Cluster {
        reader,
        cluster_name: context.config.cluster.name.as_str().to_owned(),
        endpoint: context.config.client_address(),
        vitals,
        shutdown: context.shutdown.clone(),
    }
}

fn session_service(context: &Context, reader: Reader, writer: Writer) -> Sessions {
    Sessions {
        coordinator: context.coordinator.clone(),
        reader,
        writer,
        metrics: context.metrics.sessions.clone(),
        gathering: Default::default(),
        shutdown: context.shutdown.clone(),
    }
}

fn call_layer(context: &Context, audit: Audit, slow_request_ms: Option<u64>) -> CallLayer {
    let in_contact = context.coordinator.store().in_contact();
    let slow = SlowLog::new(slow_request_ms, context.metrics.callers.clone(), in_contact);
    let decoding = context.decoding.clone();
    let memory = RequestMemory::new(&context.config.limits, decoding, &context.metrics.shedding);
    let (coordinator, limits) = (context.coordinator.clone(), context.config.limits.clone());
    let (metrics, panics) = (context.metrics.rpc.clone(), coordinator.panics().clone());
    let admission = Some(Arc::new(Admission { coordinator, audit, limits: limits.clone() }));
    CallLayer {
        metrics,
        schema: &OWN_SCHEMA,
        panics,
        memory,
        admission,
        limits: Arc::new(limits),
        slow: Arc::new(slow),
    }
}

/// Returns routes that reject etcd's clients with an error saying that the API is disabled.
fn etcd_off() -> axum::Router {
    let why =
        "this coordinator does not serve etcd's API: set listen.etcd = true on every coordinator";
    let refuse = move || async move { Status::unimplemented(why).into_http::<axum::body::Body>() };
    let services = ["KV", "Watch", "Lease", "Cluster", "Maintenance", "Auth"];
    services.into_iter().fold(axum::Router::new(), |router, service| {
        router.route(&format!("/etcdserverpb.{service}/{{*method}}"), axum::routing::any(refuse))
    })
}

fn start_watches(context: &Context) -> Watches {
    let Context { coordinator, config, metrics, tasks, shutdown, .. } = context;
    let (limits, streams) = (config.limits.clone(), metrics.streams.clone());
    let memory_bytes = config.node.memory_bytes;
    Watches::start(coordinator.clone(), limits, memory_bytes, streams, tasks, shutdown.clone())
}

fn add_health(routes: Dispatch, context: &Context) -> Dispatch {
    let (reporter, server) = tonic_health::server::health_reporter();
    let (coordinator, shutdown) = (context.coordinator.clone(), context.shutdown.clone());
    let reporting = health::report(coordinator, reporter, CLIENT_SERVICES, shutdown);
    let reporting =
        context.coordinator.store().critical("health service", &context.shutdown, reporting);
    context.tasks.spawn(inherit(reporting));
    routes.add_service(server.max_decoding_message_size(HEALTH_BYTES_MAX))
}

/// Adds both versions of gRPC reflection, since older tools support only v1alpha.
fn add_reflection(routes: Dispatch) -> Dispatch {
    let builder = || {
        let builder = tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(DESCRIPTORS)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
            // Error details, so that tools such as grpcurl can decode them.
            .register_encoded_file_descriptor_set(tonic_types::pb::FILE_DESCRIPTOR_SET);
        CLIENT_SERVICES
            .iter()
            .chain([&tonic_health::pb::health_server::SERVICE_NAME])
            .fold(builder, |builder, name| builder.with_service_name(*name))
    };
    let v1 = builder().build_v1().expect("descriptors are made by the build");
    let v1alpha = builder().build_v1alpha().expect("descriptors are made by the build");
    routes.add_service(v1).add_service(v1alpha)
}
