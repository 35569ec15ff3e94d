"""An oncue handler that replaces the task `shop.invoice`. Its callers do not change."""

from oncue import Message, Reject, handler


@handler
def invoice(message: Message) -> None:
    headers = message.metadata().properties
    if headers.get("task") != "shop.invoice":
        raise Reject(f"unknown task {headers.get('task')}")
    (prices,), _keywords, workflow = message.json()
    # Only a Celery worker starts follow-up tasks and revokes expired ones.
    unsupported = [it for it in ("chain", "callbacks", "errbacks", "chord") if workflow.get(it)]
    if headers.get("expires"):
        unsupported.append("expires")
    if unsupported:
        raise Reject(f"the task uses {', '.join(unsupported)}; send it to a Celery worker")
    result = {"total": sum(prices), "by": "plugin"}
    message.reply({"task_id": headers["id"], "status": "SUCCESS", "result": result})
