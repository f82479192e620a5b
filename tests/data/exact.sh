# The shape `exact`: the forms of feature level 18 that `foreign` lacks. Sourced by `write`, after kafka.sh and foreign.sh; needs Go and Python.

# pulsar_admin METHOD PATH [BODY]
pulsar_admin() { curl -sS --fail-with-body -X "$1" "$GEMINGA_SERVER$2" ${3:+-H 'content-type: application/json' -d "$3"}; }
pulsar_topics=/admin/v2/persistent/public/default

# share_group NAME LEVEL: begins at the first offset of `jobs`.
share_group() {
    request 44 '{"Resources":[{"ResourceType":"GROUP_CONFIG","ResourceName":"'"$1"'","Configs":[{"Name":"share.isolation.level","Value":"'"$2"'"}]}]}'
    request 91 '{"GroupID":"'"$1"'","Topics":[{"Topic":"jobs","Partitions":[{"Partition":0,"StartOffset":0}]}]}'
}

exact_kafka() {
    {
        create secrets 1 delete
        create jobs 1 delete
        records jobs none
        share_group eager read_uncommitted
        share_group careful read_committed
        request 30 "$(jq -cn '{Creations: [{ResourceType: "TOPIC", ResourceName: "secrets", ResourcePatternType: "LITERAL",
            Principal: "User:*", Host: "*", Operation: "READ", PermissionType: "DENY"}]}')"
    } | kafka_orders
    g produce secrets <<<hidden
}

exact_pulsar() {
    local ledger
    g topic create sought --segments 1
    pulsar_admin PUT $pulsar_topics/sought/subscription/work
    "$("$here/../../scripts/pulsar/install" python)/bin/python" "$here/exact_client.py" "$pulsar"
    ledger=$(pulsar_admin GET $pulsar_topics/sought/lastMessageId | jq -e .ledgerId)
    pulsar_admin POST $pulsar_topics/sought/subscription/work/resetcursor '{"ledgerId":'"$ledger"',"entryId":0,"batchIndex":2}'
    g topic create rough --segments 1
    pulsar_admin POST $pulsar_topics/rough/exactSeeks false
    pulsar_admin PUT $pulsar_topics/ended/partitions 2
    pulsar_admin POST $pulsar_topics/ended-partition-0/terminate
}

exact_rabbitmq() {
    rabbitmq PUT vhosts/shop
    rabbitmq PUT queues/%2F/dead '{"durable":true}'
    rabbitmq POST bindings/%2F/e/amq.direct/q/dead '{"routing_key":"short"}'
    rabbitmq PUT queues/%2F/short '{"durable":true,"arguments":{"x-message-ttl":1,"x-dead-letter-exchange":"amq.direct"}}'
    rabbitmq_publish amq.default short expired
    until_true "g sub describe dead amqp | jq -e '.backlog_messages == 1'"
    until_true "g sub describe short amqp | jq -e '.backlog_messages == 0'"
}

content_of_exact() {
    local system role
    g grant add anonymous admin /
    for system in kafka pulsar rabbitmq; do "exact_$system"; done
    # A DENY does not apply to an admin of its namespace.
    for role in manage publish consume; do g grant add anonymous $role public/default; done
    g grant add anonymous admin public/shop
    g grant rm anonymous admin /
}

# The server enforces grants here. Only a Pulsar consumer sees that a reset hides the start of a batch.
questions_of_exact() {
    local topic
    ask topic describe secrets
    ask_refused consume secrets --reader --from earliest -n 1
    question "$(words GET /api/vhosts/shop)" "" '.[0] |= {name, shares_spellings}' rabbitmq GET vhosts/shop
    ask sub describe jobs eager
    ask_refused consume jobs -s eager -n 1
    ask consume jobs -s careful -n 1
    ask_rest GET "topics/public/default/dead/messages?segment=0&offset=0"
    ask sub describe dead amqp
    for topic in sought rough; do
        question "$(words GET $pulsar_topics/$topic/exactSeeks)" "" . pulsar_admin GET $pulsar_topics/$topic/exactSeeks
    done
    ask sub describe sought work
    ask consume sought -s work -n 2
    how='{"refused":true}' question "$(words produce ended --segment 0)" late . refuses g produce ended --segment 0
    tell 'in time' produce ended --segment 1
}
