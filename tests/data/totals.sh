# The shape `totals`: the policies that limit a tenant as a whole, and the summary of an unloaded segment. Sourced by `write`.

content_of_totals() {
    g policy set --tenant-namespaces-max 3
    g policy set public --tenant-stored-bytes-max 1GiB --tenant-segments-max 2 --tenant-connections-max 40 \
        --tenant-publish-messages-per-s 500 --tenant-publish-bytes-per-s 6MiB --tenant-deliver-messages-per-s 700 --tenant-deliver-bytes-per-s 8MiB
    g topic create idle --segments 1
    g sub create idle work --type shared --from earliest
    printf '%s\n' one two three | g produce idle
    until_true 'rest GET topics/public/default/idle | jq -e ".segments[0].summarized"'
}

questions_of_totals() {
    ask policy get public
    how='{"eventually":true}' ask_rest GET topics/public/default/idle
    ask consume idle -s work -n 3
}
