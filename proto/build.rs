//! Compiles the .proto sources with protox, so that no protoc is needed.

use std::{env, fs, path::PathBuf};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let sources = [
        "proto/geminga/v1/common.proto",
        "proto/geminga/v1/publisher.proto",
        "proto/geminga/v1/subscriber.proto",
        "proto/geminga/v1/discovery.proto",
        "proto/geminga/v1/messages.proto",
        "proto/geminga/v1/workers.proto",
        "proto/geminga/v1/transactions.proto",
        "proto/geminga/v1/schemas.proto",
        "proto/geminga/v1/half.proto",
        "proto/geminga/internal/v1/half.proto",
        "proto/geminga/storage/v1/half.proto",
        "proto/geminga/admin/v1/admin.proto",
        "proto/geminga/admin/v1/doctor.proto",
        "proto/geminga/admin/v1/access.proto",
        "proto/geminga/admin/v1/console.proto",
        "proto/geminga/admin/v1/amqp.proto",
        "proto/geminga/admin/v1/clients.proto",
        "proto/geminga/admin/v1/disk_usage.proto",
        "proto/geminga/admin/v1/history.proto",
        "proto/geminga/admin/v1/mirrors.proto",
        "proto/geminga/storage/v1/mirror.proto",
        "proto/geminga/internal/v1/amqp.proto",
        "proto/geminga/internal/v1/segments.proto",
        "proto/geminga/internal/v1/diskless.proto",
        "proto/geminga/internal/v1/kafka.proto",
        "proto/geminga/internal/v1/mirror.proto",
        "proto/geminga/internal/v1/transactions.proto",
        "proto/geminga/storage/v1/metadata.proto",
        "proto/geminga/storage/v1/entry.proto",
        "proto/geminga/storage/v1/cursor.proto",
        "proto/geminga/storage/v1/transactions.proto",
        "proto/geminga/storage/v1/schemas.proto",
        "proto/geminga/storage/v1/amqp.proto",
    ];
    println!("cargo:rerun-if-changed=proto");
    let descriptors = protox::compile(sources, ["proto"])?;
    let out = PathBuf::from(env::var("OUT_DIR")?);
    fs::write(out.join("geminga_descriptor.bin"), prost::Message::encode_to_vec(&descriptors))?;
    tonic_prost_build::configure()
        .bytes(".")
        .btree_map(".geminga.storage.v1.Broker")
        .btree_map(".geminga.storage.v1.KafkaTopic")
        .btree_map(".geminga.v1.PulsarSchema")
        // Released with these traits, which prost no longer derives once a message has a list of messages. With a leading dot, the path
        // would also match nested types.
        .message_attribute("geminga.admin.v1.Tenant", "#[derive(Eq, Hash)]")
        .message_attribute("geminga.storage.v1.SubscriptionValue", "#[derive(Eq, Hash)]")
        .skip_debug([".geminga.admin.v1.CreateTokenResponse", ".geminga.admin.v1.NewCredential"])
        .skip_debug([".geminga.admin.v1.MirrorCredentials"])
        .compile_fds(descriptors)?;
    Ok(())
}
