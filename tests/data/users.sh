# The shape `users`: credentials, grants with patterns, AMQP policies, Pulsar's annotations and a queue's delivery bound. Sourced by `write`; needs Python.

pulsar_admin() { curl -sS --fail-with-body -X "$1" "$GEMINGA_SERVER/admin/v2/$2" ${3:+-H 'content-type: application/json' -d "$3"}; }

content_of_users() {
    cat >"$work/definitions.json" <<'JSON'
{"vhosts": [{"name": "/", "default_queue_type": "quorum"}],
 "users": [{"name": "shop", "password_hash": "c2FsdEPmxZqf1dmnTmRshtWe00Zl8KH7e/jeGk7s9sKyB2UQ", "hashing_algorithm": "rabbit_password_hashing_sha256", "tags": ["monitoring"]}],
 "permissions": [{"user": "shop", "vhost": "/", "configure": "^jobs$", "write": ".*", "read": "\\.eu$"}],
 "policies": [{"vhost": "/", "name": "short", "pattern": "^jobs", "apply-to": "queues", "priority": 1, "definition": {"max-length": 1000}}],
 "exchanges": [{"vhost": "/", "name": "later", "type": "x-delayed-message", "durable": true, "arguments": {"x-delayed-type": "direct"}}],
 "queues": [{"vhost": "/", "name": "jobs", "durable": true, "arguments": {}}]}
JSON
    g amqp import "$work/definitions.json" --users
    g user set billing --home public/default --login-name billing@example.com --password-file - <<<chosen
    g user set billing --secret-key-file - <<<signing
    g grant add user:billing declare 'public/default/*.invoices'
    g grant add user:billing consume 'public/default/group/billing-*'
    g grant add user:billing publish 'public/default/transaction/billing-*'
    g namespace create public/moved
    pulsar_admin PUT namespaces/public/moved/property/team/billing
    pulsar_admin POST namespaces/public/moved/subscriptionExpirationTime 60
    pulsar_admin POST namespaces/public/moved/autoTopicCreation '{"allowAutoTopicCreation":true,"topicType":"partitioned","defaultNumPartitions":3}'
    # The 100th delivery waits until a higher bound than the first is stored.
    "$("$here/../../scripts/amqp/install" python)/bin/python" - "$amqp" <<'PYTHON'
import sys

import pika

with pika.BlockingConnection(pika.URLParameters(f"amqp://{sys.argv[1]}/%2F")) as connection:
    channel = connection.channel()
    channel.confirm_delivery()
    for number in range(600):
        channel.basic_publish("", "jobs", str(number))
    for _ in range(100):
        channel.basic_ack(channel.basic_get("jobs")[0].delivery_tag)
PYTHON
}

questions_of_users() {
    local part
    ask user ls
    ask grant ls
    ask_rest GET amqp-permissions
    ask amqp vhost
    for part in policies exchanges queues; do ask amqp ls "$part"; done
    for part in properties subscriptionExpirationTime autoTopicCreation; do
        question "$(words GET "/admin/v2/namespaces/public/moved/$part")" "" . pulsar_admin GET "namespaces/public/moved/$part"
    done
    # A credential keeps its id only if the stored one is verified or decrypted.
    tell imported user set shop --password-file -
    tell chosen user set billing --password-file -
    tell signing user set billing --secret-key-file -
    ask consume jobs -s amqp -n 1
}
