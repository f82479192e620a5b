"""A standalone for one test, in a container of Testcontainers."""

import importlib.metadata
import os
from contextlib import ExitStack
from typing import Any

from ._standalone import START_TIMEOUT, Running, StartFailed, failure

_PORT = 8650
_RESOURCES = "/resources.yaml"
_LOOK_EVERY = 0.1


def start_container(image: str | None, resources: str | None) -> Running:
    try:
        from testcontainers.core.config import ConnectionMode
        from testcontainers.core.container import DockerContainer
        from testcontainers.core.wait_strategies import LogMessageWaitStrategy
    except ModuleNotFoundError as error:
        words = f"testing.container needs the package {error.name}: install geminga[testcontainers]"
        raise ModuleNotFoundError(words, name=error.name) from None

    image = image or os.environ.get("GEMINGA_IMAGE") or f"geminga:{importlib.metadata.version('geminga')}"
    with ExitStack() as cleanup:
        try:
            container = DockerContainer(image)
            cleanup.callback(container.stop)
            engine = container.get_docker_client()
            is_here = engine.get_connection_mode() is ConnectionMode.docker_host
            is_here = is_here and engine.host() in ("localhost", "127.0.0.1")
            # The server has no authentication, so only an engine elsewhere may publish its port beyond loopback.
            ports: dict[str, Any] = container.ports
            ports[str(_PORT)] = ("127.0.0.1", None) if is_here else None
            if resources is not None:
                container.with_copy_into_container(resources.encode(), _RESOURCES).with_env("GEMINGA_APPLY", _RESOURCES)
            container.start()
        except Exception as error:  # of Docker's client and its HTTP libraries, which have no common base
            advice = "check that a container engine runs and has this image, or use testing.standalone"
            raise StartFailed(f"{image} cannot be started: {error}; {advice}") from error
        ready = LogMessageWaitStrategy("geminga is ready").with_startup_timeout(int(START_TIMEOUT))
        try:
            ready.with_poll_interval(_LOOK_EVERY).wait_until_ready(container)
        except RuntimeError:
            raise failure("has ended", b"".join(container.get_logs())) from None
        except TimeoutError:
            raise failure(f"is not ready after {START_TIMEOUT:g} s", b"".join(container.get_logs())) from None
        host = "127.0.0.1" if is_here else container.get_container_host_ip()
        host = f"[{host}]" if ":" in host else host
        return Running(f"http://{host}:{container.get_exposed_port(_PORT)}", cleanup.pop_all())
