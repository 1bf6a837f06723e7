//! Compiles the .proto files with protox, so that no protoc is needed.

#[path = "build/schemas.rs"]
mod schemas;

use std::path::PathBuf;

use prost::Message as _;
use prost_types::FileDescriptorSet;
use protox::prost_reflect::DescriptorPool;

const FILES: [&str; 6] = [
    "huntlog/v1/group_service.proto",
    "huntlog/v1/event_service.proto",
    "huntlog/v1/hunt_service.proto",
    "huntlog/v1/admin_service.proto",
    "huntlog/v1/debug_service.proto",
    "huntlog/peer/v1/peer.proto",
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=proto");
    let descriptors = protox::compile(FILES, ["proto"])?;
    let out_dir = PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out_dir.join("huntlog.bin"), descriptors.encode_to_vec())?;
    let pool = DescriptorPool::from_file_descriptor_set(descriptors.clone())?;
    std::fs::write(out_dir.join("schemas.rs"), schemas::constants(&pool))?;
    std::fs::write(out_dir.join("requests.rs"), schemas::requests(&pool))?;
    tonic_prost_build::configure()
        .bytes(".")
        // A retry has to be encoded in the same order, and an empty tree costs nothing to create.
        .btree_map(".huntlog.v1.Event.metadata")
        // Few responses have one, and all are moved through several queues.
        .boxed(".huntlog.v1.AppendResponse.rejection")
        .codec_path("crate::sized_codec::SizedCodec")
        .compile_fds(descriptors.clone())?;
    let encoded_dir = out_dir.join("encoded");
    std::fs::create_dir_all(&encoded_dir)?;
    tonic_prost_build::configure()
        .out_dir(encoded_dir)
        .codec_path("crate::codec::EventCodec")
        .extern_path(".huntlog.v1.AppendRequest", "crate::encoded::EncodedAppend")
        .extern_path(".huntlog.v1.ReadResponse", "crate::encoded::Page")
        .extern_path(".huntlog.v1.SubscribeResponse", "crate::encoded::Page")
        .extern_path(".huntlog.v1.ReadAllResponse", "crate::encoded::Page")
        .extern_path(".huntlog.v1.SubscribeAllResponse", "crate::encoded::Page")
        .extern_path(".huntlog.v1.WorkResponse", "crate::encoded::WorkPage")
        .extern_path(".huntlog.v1", "crate::v1")
        .compile_fds(services_with_events(descriptors))?;
    Ok(())
}

/// Returns the descriptors with only the services that send events. Their code is generated
/// a second time, with types that keep the events encoded.
fn services_with_events(mut descriptors: FileDescriptorSet) -> FileDescriptorSet {
    descriptors
        .file
        .retain(|file| file.package() != "huntlog.peer.v1");
    for file in &mut descriptors.file {
        file.service
            .retain(|service| ["EventService", "GroupService"].contains(&service.name()));
    }
    descriptors
}
