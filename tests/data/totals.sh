# The shape `totals`: the policies that limit a tenant as a whole. Sourced by `write`.

content_of_totals() {
    g policy set --tenant-namespaces-max 3
    g policy set public --tenant-stored-bytes-max 1GiB --tenant-segments-max 2 --tenant-connections-max 40 \
        --tenant-publish-messages-per-s 500 --tenant-publish-bytes-per-s 6MiB --tenant-deliver-messages-per-s 700 --tenant-deliver-bytes-per-s 8MiB
}

questions_of_totals() {
    ask policy get public
    ask tenant describe public
}
