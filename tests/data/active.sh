# The shape `active`: a cluster with an active topic. Sourced by `write`; needs faketime.

content_of_active() {
    local library
    # In 2090, so that the topic is still active when a test opens the sample.
    library=$(faketime -m -f +0 printenv LD_PRELOAD)
    stop broker TERM
    LD_PRELOAD=$library FAKETIME='@2090-01-01 00:00:00' DONT_FAKE_MONOTONIC=1 start_broker "$data"
    g topic create quiet --segments 4
    rest POST topics/public/default/quiet/messages '{"value":"one"}'
    until_true 'etcd_keys | jq -r ".key | @base64d" | grep active/'
}

# Describing a topic loads none of its segments.
questions_of_active() {
    until_true 'g topic describe quiet | jq -e "[.. | objects | select(.loaded == true)] | length == 4"'
    how='{"eventually":true}' lasting=${lasting/.loaded, /} ask topic describe quiet
}
