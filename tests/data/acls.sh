# The shape `acls`: a Kafka ACL entry that reserves a transactional id. Sourced by `write`, after kafka.sh.

# allow USER TRANSACTIONAL_ID
allow() {
    request 30 "$(jq -cn --arg user "User:$1" --arg id "$2" '{Creations: [{ResourceType: "TRANSACTIONAL_ID", ResourceName: $id,
        ResourcePatternType: "LITERAL", Principal: $user, Host: "*", Operation: "WRITE", PermissionType: "ALLOW"}]}')" | kafka_orders
}

content_of_acls() {
    allow pay reserved
    g grant add anonymous manage public/default
}

questions_of_acls() {
    ask namespace describe public/default
}
