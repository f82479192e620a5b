# The shape `amqp`: what feature level 14 stores. Sourced by `write`; needs Python.

content_of_amqp() {
    "$("$here/../../scripts/amqp/install" python)/bin/python" "$here/amqp_client.py" "$amqp"
    until_true 'g sub describe rest amqp | jq -e ".backlog_messages == 2"'
    g topic create tasks
    g sub create tasks eu --type shared --filter "subject MATCHES 'task.*.eu'" --priority-max 9 --expired dead-letter \
        --backlog-max-messages 50 --backlog-max-bytes 1MiB --overflow reject --expires 21900d --keeps-active true
    echo routine | g produce tasks --subject task.mail.eu
    echo elsewhere | g produce tasks --subject task.mail.us
    echo urgent | g produce tasks --subject task.call.eu --priority 9 --ttl 21900d
    until_true 'g sub describe tasks eu | jq -e ".backlog_messages == 2"'
}

questions_of_amqp() {
    local what topic
    for what in exchanges bindings; do ask amqp ls $what; done
    for topic in orders eu~20orders rest; do ask sub describe $topic amqp; done
    ask sub describe tasks eu
    for what in orders:0 eu~20orders:1 rest:0 rest:1 tasks:2; do
        ask_rest GET "topics/public/default/${what%:*}/messages?segment=0&offset=${what#*:}"
    done
    how='{"any_order":true}' ask consume orders -s amqp -n 2
    how='{"any_order":true}' ask consume tasks -s eu -n 2
}
