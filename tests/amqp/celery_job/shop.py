"""An ordinary Celery application. Celery reads the broker's URL from CELERY_BROKER_URL."""

from typing import Any

from celery import Celery


class PrefixedCelery(Celery):  # type: ignore[misc]  # Celery has no type annotations.
    @property
    def thread_oid(self) -> str:
        return f"celery.result.{super().thread_oid}"


app = PrefixedCelery("shop", backend="rpc://")
app.conf.task_routes = {"shop.invoice": {"queue": "invoices"}}


@app.task
def add(left: int, right: int) -> int:
    return left + right


@app.task(bind=True, autoretry_for=(ConnectionError,), max_retries=2, default_retry_delay=0.2)
def charge(task: Any, failures: int) -> int:
    if task.request.retries < failures:
        raise ConnectionError("the bank is not available")
    return int(task.request.retries)


@app.task(acks_late=True)
def invoice(prices: list[int]) -> dict[str, object]:
    return {"total": sum(prices), "by": "celery"}
