//! Compiles the `.proto` files with protox (no `protoc` needed), and writes the types, clients and servers into `proto/src/generated`,
//! or into the folder that the first argument names.
//!
//! ```sh
//! cargo run -p tercet-generate --features compiler
//! ```
//!
//! Invariant: each descriptor set is the one that the code beside it was generated from, so server reflection, protobuf JSON and the
//! Rust types cannot disagree.

use std::error::Error;
use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::{env, fs};

use prost::Message;

const FILES: [&str; 4] =
    ["tercet/v1/types.proto", "tercet/v1/ledger.proto", "tercet/v1/admin.proto", "tercet/v1/peer.proto"];
const HEALTH: &str = "grpc/health/v1/health.proto";

fn main() -> Result<(), Box<dyn Error>> {
    let package = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let sources = package.join("proto");
    let out_dir = env::args_os().nth(1).map_or_else(|| package.join("src/generated"), PathBuf::from);
    fs::create_dir_all(&out_dir)?;
    let generator = || tonic_prost_build::configure().out_dir(&out_dir).emit_rerun_if_changed(false);

    let descriptors = protox::compile(FILES, [&sources])?;
    fs::write(out_dir.join("tercet_v1.bin"), descriptors.encode_to_vec())?;
    generator()
        .bytes(".")
        // Few entries have these, and every entry would be as large as the largest.
        .boxed(".tercet.v1.Entry.link")
        .boxed(".tercet.v1.Entry.body")
        .extern_path(".tercet.v1.AppendManyRequest", "crate::many::AppendManyRequest")
        .codec_path("crate::codec::Frugal")
        .compile_fds(descriptors)?;

    let health = protox::compile([HEALTH], [&sources])?;
    fs::write(out_dir.join("health_v1.bin"), health.encode_to_vec())?;
    generator().compile_fds(health)?;

    // With these checksums, a test notices a changed `.proto` file without compiling it.
    let mut checksums = String::new();
    for file in FILES.into_iter().chain([HEALTH]) {
        writeln!(checksums, "{:08x} {file}", crc32fast::hash(&fs::read(sources.join(file))?))?;
    }
    fs::write(out_dir.join("sources.txt"), checksums)?;
    Ok(())
}
