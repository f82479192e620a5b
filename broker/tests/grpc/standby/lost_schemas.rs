//! Schemas that a client registers again after a forced promotion (SB8).

use geminga_proto::{
    reason::Reason,
    v1::{DeleteSchemaVersionsRequest, RegisterSchemaRequest, schemas_client::SchemasClient},
};

use super::{NAMESPACE, Regions, force};
use crate::{
    harness::{Client, eventually, refused},
    schemas::avro,
};

/// The id, and whether the version is deleted.
async fn register_as(
    client: &Client,
    subject: &str,
    text: &str,
    id: u32,
) -> Result<(u32, bool), tonic::Status> {
    let (namespace, subject, schema) = (NAMESPACE.into(), subject.into(), Some(avro(text)));
    let request = RegisterSchemaRequest { namespace, subject, schema, id, version: 0 };
    let added = SchemasClient::new(client.channel.clone()).register(request).await?.into_inner();
    Ok((added.registered.expect("a schema").id, added.deleted))
}

#[tokio::test]
async fn a_lost_schema_returns_under_its_id_and_no_id_gets_a_second_schema() {
    let (int, long, string) = (r#""int""#, r#""long""#, r#""string""#);
    let regions = Regions::start().await;
    let east = regions.east.client().await;
    east.register(NAMESPACE, "a", avro(int)).await.unwrap();
    regions.pair().await;
    assert_eq!(refused(register_as(&east, "a", long, 2).await), Reason::SchemaChangeRefused);
    force(&regions.west).await;
    let west = regions.west.client().await;
    eventually("it is writable", async || register_as(&west, "a", long, 2).await.is_ok()).await;
    // Repeated; copied with another subject; incompatible, and repeated; a version under another id.
    for (subject, text, id, deleted) in [
        ("a", long, 2, false),
        ("b", int, 1, false),
        ("a", string, 4, true),
        ("a", string, 4, true),
        ("a", long, 3, true),
    ] {
        assert_eq!(register_as(&west, subject, text, id).await.unwrap(), (id, deleted));
    }
    let (namespace, subject) = (NAMESPACE.into(), "a".into());
    let request = DeleteSchemaVersionsRequest { namespace, subject, version: 3, permanent: true };
    SchemasClient::new(west.channel.clone()).delete(request).await.unwrap();
    // In use; deleted permanently; not skipped.
    for id in [2, 4, 1_000_002] {
        assert_eq!(refused(register_as(&west, "c", int, id).await), Reason::SchemaChangeRefused);
    }
}
