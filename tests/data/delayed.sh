# The shape `delayed`: recalls, and a RocketMQ group that began with the delayed messages. Sourced by `write`; needs Python and faketime.

rocketmq_client() {
    local python
    python=$("$here/../../scripts/rocketmq/install" python)/bin/python
    HOME=$work "$python" "$here/../rocketmq/offline.py" "$here/rocketmq_client.py" "127.0.0.1:$port" "$1"
}

content_of_delayed() {
    local library
    library=$(faketime -m -f +0 printenv LD_PRELOAD)
    # Only on a topic that is an hour old does a further group start at the latest message.
    stop standalone TERM
    LD_PRELOAD=$library FAKETIME=-2h DONT_FAKE_MONOTONIC=1 start_standalone "$data"
    g topic create reminders
    g sub create reminders first --type shared
    stop standalone TERM
    start_standalone "$data"
    rocketmq_client send
    stop standalone TERM
    start_standalone "$data"
    rocketmq_client join
    g sub describe reminders second | jq -e '.backlog_messages | . > 21 and . < 40'
}

questions_of_delayed() {
    local group
    ask_recent sub create reminders later --type shared --from earliest
    for group in first second later; do ask sub delayed ls reminders $group; done
    tell new produce reminders
    ask_recent consume reminders -s second -n 1
}

# The shape `scheduled`: the same clients on a topic of feature level 17.
content_of_scheduled() {
    g topic create reminders
    rocketmq_client send
    rocketmq_client join
    g topic describe reminders | jq -e '.scheduled_messages == 19'
}

questions_of_scheduled() {
    how='{"eventually":true}' ask topic describe reminders
    ask sub describe reminders second
}
