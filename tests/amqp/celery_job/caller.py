"""Calls the tasks of `shop`. The argument names the scenario."""

import sys
from datetime import UTC, datetime, timedelta

import pytest
from shop import add, app, charge, invoice

WORKER = "shop@localhost"
TIMEOUT = 60

inspect = app.control.inspect([WORKER], timeout=TIMEOUT)


def with_worker() -> None:
    results = [add.delay(number, 1) for number in range(50)]
    assert [it.get(TIMEOUT) for it in results] == list(range(1, 51))
    assert (add.s(1, 2) | add.s(3)).delay().get(TIMEOUT) == 6
    assert invoice.delay([3, 4]).get(TIMEOUT) == {"total": 7, "by": "celery"}

    assert charge.delay(failures=2).get(TIMEOUT) == 2
    with pytest.raises(ConnectionError):
        charge.delay(failures=3).get(TIMEOUT)

    due = datetime.now(UTC) + timedelta(seconds=1)
    assert add.apply_async((2, 2), countdown=1).get(TIMEOUT) == 4
    assert datetime.now(UTC) >= due

    # More countdowns than the prefetch limit of 8 must not hold up other tasks.
    held = {add.apply_async((0, 0), countdown=3600).id for _ in range(20)}
    assert add.delay(5, 5).get(TIMEOUT) == 10
    assert {it["request"]["id"] for it in inspect.scheduled()[WORKER]} == held

    assert inspect.ping() == {WORKER: {"ok": "pong"}}
    assert "shop.invoice" in inspect.registered()[WORKER]
    assert {it["name"] for it in inspect.active_queues()[WORKER]} == {"celery", "invoices"}


def hand_over() -> None:
    app.control.cancel_consumer("invoices", destination=[WORKER], reply=True, timeout=TIMEOUT)
    # The plugin must refuse each of these tasks.
    (invoice.s([1]) | add.si(1, 1)).delay()
    invoice.apply_async(([1],), link=add.si(1, 1))
    invoice.apply_async(([1],), link_error=add.si(1, 1))
    invoice.apply_async(([1],), chord=add.si(1, 1))
    invoice.apply_async(([1],), expires=3600)
    results = [invoice.delay([number, 1]) for number in range(10)]
    print("invoices are waiting", flush=True)
    totals = [it.get(10 * TIMEOUT) for it in results]
    assert totals == [{"total": number + 1, "by": "plugin"} for number in range(10)]
    assert add.delay(1, 1).get(TIMEOUT) == 2


{"with-worker": with_worker, "hand-over": hand_over}[sys.argv[1]]()
