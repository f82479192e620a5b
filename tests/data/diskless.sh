# The shape `diskless`: references, staging objects and a pin, after a ledger that was consolidated. Sourced by `write`.

# large_messages FIRST LAST: each is large enough to be staged.
large_messages() { messages "$1" "$2" 5 | jq -c '.value += " " + "x" * 300'; }

content_of_diskless() {
    g policy set public/default --diskless on --retention-bytes 8192TiB
    g topic create orders --segments 1
    g sub create orders billing --type shared --from earliest
    large_messages 0 9 | g produce orders --ndjson --compression none
    g tier offload orders --roll
    # The open ledger has references on both sides of a payload that stays in its entry.
    large_messages 10 19 | g produce orders --ndjson --compression none
    echo small | g produce orders
    large_messages 20 29 | g produce orders --ndjson --compression none
    grep -rq 'value 29 x' "$data"/cold/*/staging
    if grep -rq 'value 29 x' "$data/data"; then
        echo "a staged payload is on a bookie" >&2
        return 1
    fi
}

questions_of_diskless() {
    ask consume orders --reader --from earliest -n 31
    how='{"any_order":true}' ask consume orders -s billing -n 31
    tell "$(large_messages 30 30)" produce orders --ndjson --compression none
    ask_recent consume orders -s billing -n 1
}
