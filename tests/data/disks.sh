# The shape `disks`: a cluster whose bookies have two disks each, with ledgers on both. In the shape `substitute`, one bookie has
# given up its second disk. Sourced by `write`.

content_of_disks() {
    g topic create orders --segments 8
    g sub create orders billing --from earliest
    messages 0 59 30 | g produce orders --ndjson
    until_true "curl -s http://127.0.0.1:$((port + 6))/metrics | grep -c '^geminga_bookie_adds_total{disk=.* [1-9]' | grep -x 2"
}

questions_of_disks() {
    how='{"any_order":true}' ask consume orders -s billing -n 60
}

content_of_substitute() {
    content_of_disks
    stop bookie-0 KILL
    rm -r "${data:?}/second-disks/0"
    start_bookie "$data" 0 --bookie-disk-lost-after-ms 1000
    until_true "curl -s http://127.0.0.1:$((port + 5))/metrics | grep '^geminga_bookie_adds_total{disk=\"1\"} [1-9]'"
}

questions_of_substitute() { questions_of_disks; }
