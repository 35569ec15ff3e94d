"""The Celery counterpart of the templates' greeter, for the benchmark scenario `languages`."""

from celery import Celery
from celery.exceptions import Reject

PERSISTENT = 2

# The benchmark sets CELERY_BROKER_URL.
app = Celery("greeter")
app.conf.update(task_acks_late=True, broker_transport_options={"confirm_publish": True})


def greet(name: str) -> None:
    if not name:
        raise Reject("the name is empty")
    print(f"greets {name}")
    with app.producer_or_acquire() as producer:
        producer.publish(
            f"hello {name}", exchange="", routing_key="greeter.out", delivery_mode=PERSISTENT
        )


app.task(name="greet")(greet)
