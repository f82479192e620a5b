# What the sample `retention` stores, and is asked. Sourced by `write`.

content_of_retention() {
    local topic
    for topic in queue raised; do curl -sSf -X PUT "$GEMINGA_SERVER/admin/v2/persistent/public/default/$topic"; done
    for topic in raised offloaded trimmed expiring; do echo one | g produce $topic; done
    g policy set public/default/offloaded --offload-after-ms 3650d
    g policy set public/default/trimmed --delete-acknowledged on
    g policy set public/default/expiring --retention-ms 3650d --retention-expires-groups on
    curl -sSf "$GEMINGA_SERVER/registry/public/default/subjects/tagged/versions" -H 'content-type: application/json' \
        -d '{"schema": "\"string\"", "metadata": {"properties": {"owner": "billing"}}}'
    g sub create offloaded work --type shared --from earliest
    g consume offloaded -s work -n 1 --then reject
    until_true 'g sub dlq ls offloaded work | grep one'
}

questions_of_retention() {
    local topic
    for topic in queue raised offloaded trimmed expiring; do ask policy get public/default/$topic; done
    ask sub create offloaded~work~dlq replay --type shared
    question "$(words GET /subjects/tagged/versions/1)" '' . curl -sSf "$GEMINGA_SERVER/subjects/tagged/versions/1"
    ask consume offloaded --reader --from earliest -n 1
}
