# The shape `delivered`: the messages that queues have delivered, and a lease whose expiry counts. Sourced by `write`; needs Python.

content_of_delivered() {
    "$("$here/../../scripts/amqp/install" python)/bin/python" - "$amqp" <<'PYTHON'
import sys

import pika

with pika.BlockingConnection(pika.URLParameters(f"amqp://{sys.argv[1]}/%2F")) as connection:
    channel = connection.channel()
    channel.confirm_delivery()
    channel.queue_declare("jobs", durable=True)
    for body in b"delivered", b"waiting":
        channel.basic_publish("", "jobs", body)
    channel.basic_get("jobs")
PYTHON
    until_true 'rest GET topics/public/default/jobs | jq -e ".segments[0].summarized"'
    g topic create reminders --segments 1
    g sub create reminders simple --type shared --from earliest --attempts-max 5
    rocketmq_client receive
}

questions_of_delivered() {
    how='{"any_order":true}' ask consume jobs -s amqp -n 2
    ask consume reminders -s simple -n 1
}
