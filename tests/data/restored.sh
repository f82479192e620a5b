# The shape `restored`: a cluster whose restore has kept a transaction, with the marker of its tier and a Kafka producer that has an
# epoch for each transaction. Sourced by `write`; needs Go and faketime.

content_of_restored() {
    local library metadata=http://127.0.0.1:$((port + 8))
    g topic create archive
    g sub create archive reader --from earliest
    messages 0 9 5 | g produce archive --ndjson
    until_true 'etcd_keys | jq -r ".key | @base64d" | grep object-stores/tier'
    g tier offload archive --roll

    # Both begin in 2090, so that they have not expired when a test opens the sample.
    library=$(faketime -m -f +0 printenv LD_PRELOAD)
    kafka=127.0.0.1:$((port + 10))
    stop broker TERM
    LD_PRELOAD=$library FAKETIME='@2090-01-01 00:00:00' DONT_FAKE_MONOTONIC=1 start_broker "$data" --kafka-listen "$kafka"
    g topic create outputs
    g sub create outputs audit --from earliest
    kafka_orders <<'ORDERS'
{"op":"hold","member":"copier","kip890":true}
{"op":"begin"}
{"op":"send","topic":"outputs","records":[{"value":"ZnJvbSBLYWZrYQ=="}]}
{"op":"end","commits":true}
ORDERS
    prepared=$(begin 900000)
    rest POST "topics/public/default/outputs/messages?txn=$prepared" '{"value":"prepared"}'

    g backup now "$work/cluster.backup" --metadata-endpoints "$metadata"
    stop broker KILL
    stop etcd KILL
    rm -r "$data/etcd"
    start_etcd "$data"
    g restore "$work/cluster.backup" --metadata-endpoints "$metadata" --tier-url "file://$data/cold" | jq -e '.transactions_kept == 1'
    g restore confirm --metadata-endpoints "$metadata"
}

questions_of_restored() {
    ask consume archive -s reader -n 10
    ask tier verify archive
    ask_rest POST "transactions/$prepared/commit"
    ask consume outputs -s audit -n 2
}
