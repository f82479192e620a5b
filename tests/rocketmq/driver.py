"""RocketMQ's Python client, driven by lines of JSON. clients.py describes them. Run it through offline.py."""

import itertools
import json
import os
import sys
import threading
from concurrent.futures import Future
from typing import Any

import grpc
import rocketmq
from rocketmq.grpc_protocol import FilterType, service_pb2, service_pb2_grpc

Json = dict[str, Any]
# Clients, transactions, received messages and open questions.
objects: dict[int, Any] = {}
numbers = itertools.count()
writing = threading.Lock()


def keep(value: object) -> int:
    number = next(numbers)
    objects[number] = value
    return number


def write(line: Json) -> None:
    with writing:
        print(json.dumps(line), flush=True)


def view(message: Any) -> Json:
    assert not message.corrupted, "the body does not match its digest"
    return {
        "ref": keep(message),
        "id": message.message_id,
        "body": message.body.decode(),
        "tag": message.tag,
        "keys": sorted(message.keys),
        "properties": message.properties,
        "group": message.message_group,
        "attempt": message.delivery_attempt or 0,
    }


class Callbacks:
    """A listener and a transaction checker that ask the test."""

    def __init__(self, request: int) -> None:
        self.request = request

    def ask(self, message: Any) -> str:
        answer: Future[str] = Future()
        write({"callback": self.request, "message": view(message) | {"ref": keep(answer)}})
        return answer.result()

    def consume(self, message: Any) -> Any:
        return rocketmq.ConsumeResult[self.ask(message)]

    def check(self, message: Any) -> Any:
        return rocketmq.TransactionResolution.Value(self.ask(message).replace("UNKNOWN", "TRANSACTION_RESOLUTION_UNSPECIFIED"))


def start(request: Json) -> int:
    credentials = rocketmq.Credentials(request["token"], request.get("secret", "unused")) if "token" in request else rocketmq.Credentials()
    settings = rocketmq.ClientConfiguration(request["endpoints"], credentials, request["namespace"], request["timeout"])
    tls = {"tls_enable": request["tls"]} if "tls" in request else {}
    callbacks = Callbacks(request["id"])
    if request["op"] == "producer":
        client = rocketmq.Producer(settings, [request["topic"]], callbacks, **tls)
    else:
        topics = {request["topic"]: rocketmq.FilterExpression(request["filter"], FilterType.SQL if request["sql"] else FilterType.TAG)}
        if request["op"] == "simple":
            client = rocketmq.SimpleConsumer(settings, request["group"], topics, request["wait"], **tls)
        else:
            client = rocketmq.PushConsumer(settings, request["group"], callbacks, topics, **tls)
    client.startup()
    return keep(client)


def send(producer: Any, request: Json) -> Json:
    message = rocketmq.Message()
    message.topic, message.body = request["topic"], request["body"].encode()
    names = {"tag": "tag", "group": "message_group", "due": "delivery_timestamp", "priority": "priority", "lite": "lite_topic"}
    for ours, theirs in names.items():
        if ours in request:
            setattr(message, theirs, request[ours])
    for key in request.get("keys", []):
        message.keys = key
    for name, value in request.get("properties", {}).items():
        message.add_property(name, value)
    transaction = producer.begin_transaction() if "half" in request else None
    receipt = producer.send(message, transaction)
    return {"id": receipt.message_id, "handle": receipt.recall_handle or "", "ref": keep(transaction)}


def pull(endpoints: str) -> Json:
    """The client has the stub of this call, but no pull consumer."""
    with grpc.insecure_channel(endpoints) as channel:
        [answer] = service_pb2_grpc.MessagingServiceStub(channel).PullMessage(service_pb2.PullMessageRequest(), timeout=30)
        return {"code": answer.status.code, "message": answer.status.message}


def perform(request: Json) -> object:
    target: Any = objects.get(request.get("ref", -1))
    match request["op"]:
        case "producer" | "simple" | "push":
            return start(request)
        case "send":
            return send(target, request)
        case "recall":
            return target.recall_message(request["topic"], request["handle"])
        case "receive":
            return [view(message) for message in target.receive(request["count"], request["invisible"])]
        case "pull":
            return pull(request["endpoints"])
        case "ack":
            target.ack(objects[request["message"]])
        case "change":
            target.change_invisible_duration(objects[request["message"]], request["invisible"])
        case "answer":
            target.set_result(request["value"])
        case "commit":
            target.commit()
        case "rollback":
            target.rollback()
        case "close":
            target.shutdown()
        case unknown:
            raise ValueError(unknown)
    return None


def serve(request: Json) -> None:
    try:
        write({"id": request["id"], "result": perform(request)})
    except Exception as failure:
        write({"id": request["id"], "error": repr(failure) + str(failure)})


if __name__ == "__main__":
    for text in sys.stdin:
        threading.Thread(target=serve, args=[json.loads(text)]).start()
    os._exit(0)  # the clients' threads would keep the process alive
