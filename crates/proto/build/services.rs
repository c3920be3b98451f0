//! What the build adds to the services that tonic generates. Does no IO.

use prost_types::FileDescriptorSet;

/// The RPCs that were added to a released service. Programs may implement its trait, so these get a default body.
const ADDED: [(&str, &str); 17] = [
    ("ClusterService", "Replication"),
    ("ConnectionService", "ListPaths"),
    ("ForwardService", "ReadIndexInTerm"),
    ("ForwardService", "Replication"),
    ("HolderService", "GetShare"),
    ("OwnershipService", "DrainServing"),
    ("PartitionService", "CreateShardSet"),
    ("PartitionService", "DeleteShardSet"),
    ("PartitionService", "GetShardSet"),
    ("PartitionService", "Heartbeat"),
    ("PartitionService", "ListRoutes"),
    ("PartitionService", "ListShardSets"),
    ("PartitionService", "ResizeShardSet"),
    ("PartitionService", "UpdateShardSet"),
    ("PoolService", "CreateIfAbsent"),
    ("ResourceService", "ListGrants"),
    ("StoreService", "Timeline"),
];

/// The services that clients do not call: those between coordinators, and the one that workers serve.
const INTERNAL: [&str; 8] = [
    "DeadlineService",
    "DiskService",
    "ForwardService",
    "LineageService",
    "LinkService",
    "RaftService",
    "ReadmissionService",
    "SeedService",
];

/// Returns the source of the constants in the module `internal`.
pub(crate) fn lists(descriptors: &FileDescriptorSet) -> String {
    let mut services = Vec::new();
    let mut methods = Vec::new();
    for file in &descriptors.file {
        for service in file.service.iter().filter(|it| !INTERNAL.contains(&it.name())) {
            let name = format!("{}.{}", file.package(), service.name());
            methods.extend(service.method.iter().map(|it| format!("/{name}/{}", it.name())));
            services.push(name);
        }
    }

    format!(
        "/// The full names of the services that clients call.
        pub const CLIENT_SERVICES: &[&str] = &{services:?};
        /// The paths of their methods.
        pub const CLIENT_METHODS: &[&str] = &{methods:?};
        /// The service and name of each RPC that has a default body.
        pub const ADDED_METHODS: &[(&str, &str)] = &{ADDED:?};"
    )
}

/// Gives the methods in [`ADDED`] a body that returns `UNIMPLEMENTED`, as an older server does.
///
/// tonic's own option would apply to all methods, and remove the released types of their streams.
pub(crate) fn with_default_bodies(mut code: String) -> Result<String, String> {
    for (service, method) in ADDED {
        let find = |from: usize, text: &str| {
            let found = code[from..].find(text).map(|offset| from + offset);
            found.ok_or_else(|| format!("{service}/{method}: the generated code has no `{text}`"))
        };
        let definition = find(0, &format!("pub trait {service}:"))?;
        let start = find(definition, &format!("async fn {}(", snake_case(method)))?;
        let end = find(start, ";")?;
        if code[start..end].contains("Self::") {
            return Err(format!(
                "{service}/{method} needs a new service: the type of its stream cannot have a default"
            ));
        }

        let body = format!(r#" {{ Err(tonic::Status::unimplemented("{service}/{method}")) }}"#);
        code.replace_range(end..=end, &body);
    }
    Ok(code)
}

/// Routes unary calls through `crate::unary`. Code of a tonic version that does not match is only larger.
pub(crate) fn with_shared_unary_path(code: &str) -> String {
    let client = "crate::unary::call(&mut self.inner, req, path, codec)";
    let server = "grpc.unary(crate::unary::handler(method), req)";
    code.replace("self.inner.unary(req, path, codec)", client)
        .replace("grpc.unary(method, req)", server)
}

fn snake_case(name: &str) -> String {
    let mut snake = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && !snake.is_empty() {
            snake.push('_');
        }
        snake.push(letter.to_ascii_lowercase());
    }
    snake
}
