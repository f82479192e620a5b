# The shape `reserved`: the source of a standby cluster, with a Kafka group's reserved subscription. Sourced by `write`; needs kcat.

content_of_reserved() {
    start_peer
    g policy set public/default --retention-ms forever
    g topic create orders --segments 1
    messages 0 1 2 | g produce orders --ndjson
    at_peer mirror create dr --source "$GEMINGA_SERVER" --namespace public/default --round-ms 100
    caught_up at_peer
    timeout 60 kcat -b "$kafka" -G committed -X auto.offset.reset=earliest -e orders
    timeout 60 kcat -b "$kafka" -G reserved -X auto.offset.reset=earliest -X enable.auto.offset.store=false -e orders
    stop peer KILL
}

questions_of_reserved() {
    ask consume orders --reader --from earliest -n 2
    ask sub describe orders committed
    ask sub describe orders reserved
}
