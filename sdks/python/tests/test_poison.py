"""Worker processes that a message crashes."""

import subprocess
import sys

import pytest
from conftest import TIMEOUT, program, stored

from geminga import Settings
from geminga.sync import Client

WORKER = """
import os, threading, time

def handle(message):
    assert message.value == b"5" or message.attempt == 1
    time.sleep(0.05)
    if message.value == b"5":
        os._exit(137)
    time.sleep(0.05)

def stop_when_done():
    while client.admin.backlog(TOPIC, "s"):
        time.sleep(0.02)
    consumer.stop()

with geminga.sync.Client(SERVER) as client, client.consumer(TOPIC, "s", name="worker") as consumer:
    threading.Thread(target=stop_when_done, daemon=True).start()
    consumer.run(handle, concurrency=8)
"""


@pytest.mark.parametrize("kind", ["shared", "key_shared"])
def test_a_message_that_crashes_a_pool_takes_none_of_its_other_jobs_along(
    client: Client, server: str, kind: str
) -> None:
    topic = client.admin.create_topic(f"poison-{kind}", segments=3).name
    settings = Settings(type="shared" if kind == "shared" else "key_shared", attempts_max=1)
    client.admin.create_subscription(topic, "s", start="earliest", settings=settings)
    with client.producer(topic) as producer:
        for number in range(40):
            producer.enqueue(str(number), key=str(number % 10))
    command = [sys.executable, "-c", program(WORKER, server, topic)]
    crashes = 0
    while subprocess.run(command, timeout=TIMEOUT).returncode == 137:
        crashes += 1
        assert crashes <= 6
    assert crashes >= 3 and stored(client, f"{topic}~s~dlq") == [b"5"]
