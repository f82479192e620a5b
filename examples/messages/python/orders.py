"""Sends orders to Geminga, or works on them, with nothing but generated stubs."""

import os
import signal
import sys
import threading
import time
import uuid
from urllib.parse import urlsplit

import grpc

from geminga.v1.messages_pb2 import DoneRequest, Message, ReceiveRequest, SendRequest
from geminga.v1.messages_pb2_grpc import MessagesStub

TOPIC = "public/default/orders"
SUBSCRIPTION = "billing"
TOKEN = os.environ.get("GEMINGA_TOKEN")
PASSING = {grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED, grpc.StatusCode.RESOURCE_EXHAUSTED}


def send(stub: MessagesStub) -> None:
    messages = [Message(key=f"customer-{n % 2}".encode(), value=str(n * 100).encode()) for n in range(1, 6)]
    # With a name and a sequence, a repeated call stores nothing twice.
    request = SendRequest(topic=TOPIC, messages=messages, producer_name=str(uuid.uuid4()), first_sequence=1)
    for receipt in call(stub.Send, request).receipts:
        if receipt.reason:
            sys.exit(f"refused: {receipt.reason}: {receipt.message}")
        print(f"stored in segment {receipt.segment}")


def worker(stub: MessagesStub) -> None:
    # One message a call: after a release, the later messages of its key must not be processed.
    # A stop waits for this call, since a cancelled one may leave its message leased.
    request = ReceiveRequest(topic=TOPIC, subscription=SUBSCRIPTION, messages_max=1, wait_ms=2_000)
    stopping = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stopping.set())
    while not stopping.is_set():
        for received in call(stub.Receive, request).messages:
            done = DoneRequest(topic=TOPIC, subscription=SUBSCRIPTION)
            try:
                handle(received.message)
                done.accept.append(received.id)
            except Exception as error:
                print(f"attempt {received.attempt} failed: {error}", file=sys.stderr)
                done.release.add(id=received.id, reason=str(error))
            for outcome in call(stub.Done, done).outcomes:
                if outcome.reason:
                    print(f"may come again: {outcome.reason}: {outcome.message}", file=sys.stderr)


def handle(message: Message) -> None:
    """Your work. It may see a message twice."""
    print(f"billed {message.key.decode()} {int(message.value)}", flush=True)


def call[Request, Response](method: grpc.UnaryUnaryMultiCallable[Request, Response], request: Request) -> Response:
    """Gives the call a deadline and the token, and repeats it while the server is away or busy."""
    metadata = (("authorization", f"Bearer {TOKEN}"),) if TOKEN else ()
    while True:
        try:
            return method(request, timeout=30, metadata=metadata)
        except grpc.RpcError as error:
            if error.code() not in PASSING:
                raise
            print(f"trying again: {error.details()}", file=sys.stderr)
            time.sleep(1)


def connect() -> grpc.Channel:
    server = urlsplit(os.environ.get("GEMINGA_SERVER") or "http://127.0.0.1:8650")
    options = [("grpc.max_receive_message_length", 8 << 20)]
    if server.scheme == "https":
        return grpc.secure_channel(server.netloc, grpc.ssl_channel_credentials(), options)
    return grpc.insecure_channel(server.netloc, options)


if __name__ == "__main__":
    with connect() as channel:
        match sys.argv[1:]:
            case ["send"]:
                send(MessagesStub(channel))
            case ["worker"]:
                worker(MessagesStub(channel))
            case _:
                sys.exit("usage: orders.py send|worker")
