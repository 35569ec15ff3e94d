"""Replaces the module with which aio-pika's suite starts RabbitMQ in Docker.

The "container" is the broker that is already running on loopback.
"""

import os
from dataclasses import dataclass


class DockerNotAvailableError(Exception):
    """Never raised, but the suite imports it."""


class DockerHostInfo:
    """Empty, because there is no Docker host."""


@dataclass
class ContainerInfo:
    id: str
    host: str
    ports: dict[str, int]


def check_docker_available() -> DockerHostInfo:
    return DockerHostInfo()


class DockerClient:
    def __init__(self, host: DockerHostInfo) -> None:
        pass

    def run(self, image: str, ports: list[str], environment: object = None) -> ContainerInfo:
        return ContainerInfo(image, "127.0.0.1", {"5672/tcp": int(os.environ["RABBITMQ_5672_TCP"])})

    def kill(self, container: str) -> None:
        pass

    def remove(self, container: str) -> None:
        pass
