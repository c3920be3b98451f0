//! Compiles `proto/` with protox, so that no protoc is needed. The crate links to the repository's folder, and
//! its package contains the files.

mod services;

use std::{error::Error, fs, path::PathBuf};

use prost::Message;

/// Files whose messages can gain fields, because other crates cannot write them as struct literals.
const EXTENSIBLE: [&str; 22] = [
    "quorate/v1/deadline.proto",
    "quorate/v1/definition.proto",
    "quorate/v1/disk.proto",
    "quorate/v1/eviction.proto",
    "quorate/v1/expiry.proto",
    "quorate/v1/heartbeat.proto",
    "quorate/v1/holder.proto",
    "quorate/v1/lineage.proto",
    "quorate/v1/list.proto",
    "quorate/v1/ownership.proto",
    "quorate/v1/pool.proto",
    "quorate/v1/quota.proto",
    "quorate/v1/readmission.proto",
    "quorate/v1/replica.proto",
    "quorate/v1/roster.proto",
    "quorate/v1/seed.proto",
    "quorate/v1/sender.proto",
    "quorate/v1/shard_set.proto",
    "quorate/v1/timeline.proto",
    "quorate/v1/token.proto",
    "quorate/v1/export.proto",
    "quorate/v1/view.proto",
];

#[expect(clippy::print_stdout, reason = "that is how a build script talks to Cargo")]
fn main() -> Result<(), Box<dyn Error>> {
    let root = PathBuf::from(std::env::var("CARGO_MANIFEST_DIR")?).join("proto");
    let folder = root.join("quorate/v1");
    println!("cargo::rerun-if-changed={}", folder.display());
    let mut files: Vec<_> = fs::read_dir(&folder)?
        .map(|entry| Ok(entry?.path()))
        .collect::<Result<_, std::io::Error>>()?;
    files.retain(|path| path.extension().is_some_and(|extension| extension == "proto"));
    files.sort();

    let descriptors = protox::compile(&files, [&root])?;
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    fs::write(out.join("descriptors.bin"), descriptors.encode_to_vec())?;
    fs::write(out.join("lists.rs"), services::lists(&descriptors))?;

    // Ordered maps, so that equal messages are equal bytes.
    let mut builder = tonic_prost_build::configure()
        .bytes(".")
        .btree_map(".")
        .codec_path("crate::codec::SmallBuffers");
    for file in descriptors.file.iter().filter(|file| EXTENSIBLE.contains(&file.name())) {
        for message in &file.message_type {
            let path = format!(".{}.{}", file.package(), message.name());
            builder = builder.message_attribute(path, "#[non_exhaustive]");
        }
    }
    // In a file whose other messages were released without it.
    for message in [
        "Action",
        "AllocationStatus",
        "Endpoint",
        "FaultTolerance",
        "Grant",
        "Job",
        "Link",
        "LinkEnd",
        "PartitionStatus",
        "Path",
        "PeerReplicationRequest",
        "PoolUnits",
        "Replicas",
        "ReadIndexInTermRequest",
        "ReplicationRequest",
        "ReplicationResponse",
        "Route",
        "SessionOpening",
        "Standby",
        "TokenGuard",
        "UnitNames",
    ] {
        builder = builder.message_attribute(format!(".quorate.v1.{message}"), "#[non_exhaustive]");
    }
    for oneof in [
        ".quorate.v1.LinkReport.seen",
        ".quorate.v1.ListPageRequest.list",
        ".quorate.v1.ListPageResponse.list",
        ".quorate.v1.ListPathsRequest.only",
        ".quorate.v1.ListRoutesRequest.only",
    ] {
        builder = builder.enum_attribute(oneof, "#[non_exhaustive]");
    }
    builder.compile_fds(descriptors)?;

    let generated = out.join("quorate.v1.rs");
    let code = services::with_default_bodies(fs::read_to_string(&generated)?)?;
    fs::write(generated, services::with_shared_unary_path(&code))?;
    Ok(())
}
