# The shape `publisher`: delayed AMQP messages that name their publisher. Sourced by `write`, after kafka.sh and foreign.sh; needs Go.

# publish_as USER ROUTING_KEY PAYLOAD: it is due in 15 seconds.
publish_as() {
    GEMINGA_AMQP_MANAGEMENT_LISTEN=$1:chosen@$GEMINGA_AMQP_MANAGEMENT_LISTEN rabbitmq_publish later "$2" "$3" '{"x-delay":15000,"colour":"red"}'
}
delay_topic() { g topic ls | grep -o 'later~[0-9a-f]*~delayed' | head -n 1; }

content_of_publisher() {
    local user queue
    g grant add anonymous admin /
    for user in app owner; do
        g user set user:$user --password-file - <<<chosen
        rabbitmq PUT users/$user '{"password":"chosen","tags":"management"}'
        g grant add user:$user publish public/default
    done
    rabbitmq PUT exchanges/%2F/later '{"type":"x-delayed-message","durable":true,"arguments":{"x-delayed-type":"direct"}}'
    for queue in open secret; do rabbitmq PUT queues/%2F/$queue '{"durable":true}'; done
    request 30 "$(jq -cn '{Creations: [{ResourceType: "TOPIC", ResourceName: "secret", ResourcePatternType: "LITERAL",
        Principal: "User:app", Host: "*", Operation: "WRITE", PermissionType: "DENY"}]}')" | kafka_orders
    publish_as app secret denied
    publish_as owner secret allowed
    publish_as app open elsewhere
    # The bindings are younger than the messages, and all three still wait when the standalone ends.
    for queue in open secret; do rabbitmq POST bindings/%2F/e/later/q/$queue '{"routing_key":"'$queue'"}'; done
    g sub describe "$(delay_topic)" due | jq -e '.backlog_messages == 3'
}

# The server enforces grants here, and the messages are due. Only the one that still waits has a publisher in its header `geminga-amqp`.
questions_of_publisher() {
    local refused
    refused=$(delay_topic)
    refused=${refused%delayed}refused
    ask_recent consume secret -s amqp -n 1
    ask_recent consume open -s amqp -n 1
    how='{"eventually":true}' ask_recent consume "$refused" --reader --from earliest -n 1
    # A DENY does not apply to an admin of its namespace.
    ask_recent grant add user:app admin public/default
    ask_recent consume secret -s amqp -n 1
}
