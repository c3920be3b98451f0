//! Compiles `proto/` with protox, so that no protoc is needed. The crate links to the repository's folder, and
//! its package contains the files.

mod rpcs;
mod services;

use std::{error::Error, fs, path::PathBuf};

use prost::Message;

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
    fs::write(out.join("rpcs.rs"), rpcs::modules(&descriptors))?;

    // Ordered maps, so that equal messages are equal bytes.
    tonic_prost_build::configure()
        .bytes(".")
        .btree_map(".")
        .codec_path("crate::codec::SmallBuffers")
        .compile_fds(descriptors)?;

    let generated = out.join("quorate.v1.rs");
    let code = fs::read_to_string(&generated)?;
    fs::write(generated, services::with_shared_unary_path(&code))?;
    Ok(())
}
