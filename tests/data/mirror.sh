# The shape `mirror`: a topic on standby with a gap, a held and a released group, and the mirror's keys. Sourced by `write`; needs kcat.

# fill_source KAFKA_ADDRESS: offset 2 is aborted.
fill_source() {
    local -x GEMINGA_SERVER=http://127.0.0.1:$((port + 3))
    local txn group
    g topic create orders --segments 1 --partitioner kafka
    messages 0 1 2 | g produce orders --ndjson
    for group in held moved; do timeout 60 kcat -b "$1" -G $group -X auto.offset.reset=earliest -e orders; done
    txn=$(begin 20000)
    rest POST "topics/public/default/orders/messages?txn=$txn" '{"value":"aborted"}'
    rest POST "transactions/$txn/abort"
    messages 3 4 2 | g produce orders --ndjson
}

content_of_mirror() {
    local from=127.0.0.1:$((port + 5))
    start source "$executable" standalone --data-dir "$work/source" --listen "127.0.0.1:$((port + 3))" --health-listen "127.0.0.1:$((port + 4))" \
        --kafka-listen "$from" --pulsar-listen off --amqp-listen off --rocketmq-listen off
    ready $((port + 4))
    fill_source "$from"
    g mirror create old --bootstrap-server "$from" --topics orders --bandwidth 1MiB
    stable_at orders 5
    until_true "g mirror release old moved"
    until_true "g sub describe orders held | jq -e '.backlog_messages == 2'"
    until_true "g mirror ls | jq -e '.[0].lag_ms > 0'"
}

# The tests have no source, so the answers leave out what depends on it.
questions_of_mirror() {
    local group
    how='{"eventually":true}' question "$(words mirror ls)" "" 'map(map(del(.state, .error, .problems, .lag_ms, .lag_offsets)))' g mirror ls
    ask consume orders --reader --from earliest -n 4
    ask topic describe orders
    question "$(words GET /v1/mirrors/old)" "" 'map({groups})' rest GET mirrors/old
    question "$(words mirror promote old --force --yes)" "" 'map({dry_run})' g mirror promote old --force --yes
    tell new produce orders
    for group in held moved; do ask_recent consume orders -s $group -n 3; done
}
