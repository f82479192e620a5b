//! Settings of AMQP 0-9-1, apart from its listener.

use geminga_proto::names::NamespaceName;

#[derive(Clone, Debug)]
pub struct AmqpConfig {
    /// The namespace of the virtual host `/`. A virtual host without a slash is a namespace of the same tenant.
    pub namespace: NamespaceName,
}

impl Default for AmqpConfig {
    fn default() -> Self {
        Self { namespace: NamespaceName::parse("public/default").expect("a name") }
    }
}
