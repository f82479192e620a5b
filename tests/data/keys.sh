# The shape `keys`: topics that record which protocol placed keys first. Sourced by `write`.

content_of_keys() {
    g topic create native --segments 2 --partitioner kafka
    messages 0 5 6 | g produce native --ndjson
    g topic update native --segments 3
    g topic create custom --segments 2 --partitioner kafka
    printf 'key-%d:value\n' 0 1 2 3 4 5 | kcat -P -b "$kafka" -t custom -K : -p 0
    g topic create open --segments 2 --partitioner kafka
    echo unkeyed | g produce open
}

questions_of_keys() {
    local topic
    for topic in native custom open; do
        how='{"any_order":true}' ask consume $topic --reader --from earliest --exit-when-empty
        ask topic describe $topic
    done
    how='{"refused":true}' question "$(words produce custom --ndjson)" '{"key":"key-0","value":"refused"}' . refuses g produce custom --ndjson
}
