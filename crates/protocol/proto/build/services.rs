//! What the build adds to the services that tonic generates. Does no IO.

use prost_types::{FileDescriptorSet, ServiceDescriptorProto};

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

/// Returns the services that clients call, with their full names.
pub(crate) fn client_services(
    descriptors: &FileDescriptorSet,
) -> Vec<(String, &ServiceDescriptorProto)> {
    let mut services = Vec::new();
    for file in &descriptors.file {
        for service in file.service.iter().filter(|it| !INTERNAL.contains(&it.name())) {
            services.push((format!("{}.{}", file.package(), service.name()), service));
        }
    }
    services
}

/// Returns the source of the constants in the module `internal`.
pub(crate) fn lists(descriptors: &FileDescriptorSet) -> String {
    let mut services = Vec::new();
    let mut methods = Vec::new();
    for (name, service) in client_services(descriptors) {
        methods.extend(service.method.iter().map(|it| format!("/{name}/{}", it.name())));
        services.push(name);
    }

    format!(
        "/// The full names of the services that clients call.
        pub const CLIENT_SERVICES: &[&str] = &{services:?};
        /// The paths of their methods.
        pub const CLIENT_METHODS: &[&str] = &{methods:?};"
    )
}

/// Routes unary calls through `crate::unary`. Code of a tonic version that does not match is only larger.
pub(crate) fn with_shared_unary_path(code: &str) -> String {
    let client = "crate::unary::call(&mut self.inner, req, path, codec)";
    let server = "grpc.unary(crate::unary::handler(method), req)";
    code.replace("self.inner.unary(req, path, codec)", client)
        .replace("grpc.unary(method, req)", server)
}
