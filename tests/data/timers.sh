# The shape `timers`: the index of due times, in a snapshot and in a record after it. Sourced by `write`.

content_of_timers() {
    g topic create later --segments 1
    g sub create later work --type shared --from earliest
    echo first | g produce later
    seq 10000 | g produce later --deliver-at 2090-01-01T00:00:00Z
    stop standalone TERM
    start_standalone "$data"
    # The first change of a cursor begins a ledger with a snapshot. The second takes the new blocks along.
    g sub create later second --type key-shared --from earliest
    seq 100 | g produce later --deliver-at 2090-01-01T00:00:00Z
    echo last | g produce later
    g sub create later third --type shared
}

questions_of_timers() {
    ask_rest GET topics/public/default/later/subscriptions/work
    ask consume later -s work -n 2
    ask consume later -s second -n 2
}
