//! Compiles `proto/` with protox, a protobuf compiler written in Rust, so that no `protoc` is
//! needed.
//!
//! The script writes the unmodified descriptor set and the Rust types, in which hand-written code
//! replaces `RangeResponse` and `WatchResponse`. It also writes a fully generated copy of the types
//! (`twin/`). Only the tests include that copy, to compare the hand-written messages with the
//! generated ones.

use std::path::{Path, PathBuf};
use std::{env, error, fs};

use prost_types::FileDescriptorSet;
use protox::Compiler;

const PROTO_FILES: [&str; 15] = [
    "authpb/auth.proto",
    "etcdserverpb/auth.proto",
    "etcdserverpb/cluster.proto",
    "etcdserverpb/header.proto",
    "etcdserverpb/kv.proto",
    "etcdserverpb/lease.proto",
    "etcdserverpb/maintenance.proto",
    "etcdserverpb/watch.proto",
    "grpc/health/v1/health.proto",
    "mvccpb/kv.proto",
    "revdpb/migration.proto",
    "revdpb/tenancy.proto",
    "revdpb/tokens.proto",
    "v3electionpb/election.proto",
    "v3lockpb/lock.proto",
];

/// Messages that `src` defines by hand, with the path of each type.
const REPLACED: [(&str, &str); 2] = [
    (".etcdserverpb.RangeResponse", "crate::RangeResponse"),
    (".etcdserverpb.WatchResponse", "crate::WatchResponse"),
];

/// Messages with passwords, hashes or tokens. `src/secrets.rs` implements `Debug` without those.
const SECRET: [&str; 6] = [
    ".authpb.User",
    ".etcdserverpb.AuthUserAddRequest",
    ".etcdserverpb.AuthUserChangePasswordRequest",
    ".etcdserverpb.AuthenticateRequest",
    ".etcdserverpb.AuthenticateResponse",
    ".revdpb.CutoverRequest",
];

/// Messages that can get more fields without a breaking change.
const NON_EXHAUSTIVE: [&str; 4] = [
    ".revdpb.CutoverRequest",
    ".revdpb.CutoverResponse",
    ".revdpb.MigrationStatusRequest",
    ".revdpb.MigrationStatusResponse",
];

/// Field names that prost would turn into `peer_ur_ls` and the like, with their Rust names. The
/// exported descriptor set keeps the original names, and the wire format has only numbers.
const RENAMED: [(&str, &str); 2] = [("peerURLs", "peer_urls"), ("clientURLs", "client_urls")];

fn main() -> Result<(), Box<dyn error::Error>> {
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rerun-if-changed=proto");
    let out = PathBuf::from(env::var("OUT_DIR")?);

    fs::write(out.join("descriptor_set.bin"), compile(false)?.encode_file_descriptor_set())?;

    let mut set = compile(true)?.file_descriptor_set();
    // The gateway's HTTP annotations need no Rust types.
    set.file.retain(|file| !file.package().starts_with("google."));
    rename_fields(&mut set);

    let mut config = configure(&out);
    for (message, path) in REPLACED {
        config.extern_path(message, path);
    }
    config.skip_debug(SECRET);
    for message in NON_EXHAUSTIVE {
        config.type_attribute(message, "#[non_exhaustive]");
    }
    generate_services(&mut config);
    config.compile_fds(set.clone())?;

    let twin = out.join("twin");
    fs::create_dir_all(&twin)?;
    configure(&twin).compile_fds(set)?;
    Ok(())
}

fn compile(source_info: bool) -> Result<Compiler, protox::Error> {
    let mut compiler = Compiler::new(["proto"])?;
    compiler.include_imports(true).include_source_info(source_info).open_files(PROTO_FILES)?;
    Ok(compiler)
}

fn configure(out: &Path) -> prost_build::Config {
    let mut config = prost_build::Config::new();
    config.out_dir(out).bytes(["."]);
    config
}

fn rename_fields(set: &mut FileDescriptorSet) {
    let messages = set.file.iter_mut().flat_map(|file| &mut file.message_type);
    for field in messages.flat_map(|message| &mut message.field) {
        let renamed = RENAMED.iter().find(|(from, _)| field.name() == *from);
        if let Some((_, to)) = renamed {
            field.name = Some((*to).to_owned());
        }
    }
}

#[cfg(feature = "grpc")]
fn generate_services(config: &mut prost_build::Config) {
    // Without tonic's transport, this crate has no connector, and a client accepts any channel.
    let services = tonic_prost_build::configure().build_transport(false);
    config.service_generator(services.service_generator());
}

#[cfg(not(feature = "grpc"))]
fn generate_services(_: &mut prost_build::Config) {}
