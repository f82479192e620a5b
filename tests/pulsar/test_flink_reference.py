"""The job of test_flink.py on Apache Pulsar."""

import json
import re
import urllib.request
from contextlib import closing
from pathlib import Path

import pulsar
import pytest

from apache import apache_pulsar
from machine import TIMEOUT
from test_flink import run_job


def call(method: str, url: str) -> bytes:
    request = urllib.request.Request(url, method=method, headers={"content-type": "application/json"})
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=TIMEOUT) as answer:
        return bytes(answer.read())


def test_a_failed_task_holds_up_pulsars_consumers_too(topic: str, tmp_path: Path) -> None:
    with apache_pulsar(tmp_path) as server, closing(pulsar.Client(f"pulsar://{server.pulsar}")) as client:
        consumer = client.subscribe(topic, "check")
        run_job(tmp_path, f"pulsar://{server.pulsar}", topic, f"{server.url}/admin/v2/persistent/public/default/{topic}/stats")
        transactions = f"{server.url}/admin/v3/transactions"
        left = [name for name, it in json.loads(call("GET", f"{transactions}/slowTransactions/0")).items() if it["status"] == "OPEN"]
        assert left, "Pulsar has ended the failed task's transaction"
        values: list[bytes] = []
        with pytest.raises(pulsar.Timeout):
            while len(values) <= 250:
                values.append(consumer.receive(10_000).data())
        for name in left:
            high, low = re.findall(r"\d+", name)
            call("POST", f"{transactions}/abortTransaction/{high}/{low}")
        client.create_producer(topic).send(b"end")
        values.extend(iter(lambda: consumer.receive(60_000).data(), b"end"))
        assert [int(value) for value in values] == list(range(500))
