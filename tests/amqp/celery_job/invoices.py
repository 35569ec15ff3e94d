"""An oncue handler that replaces the task `shop.invoice`. Its callers do not change."""

from oncue import Message, Reject, handler


@handler
def invoice(message: Message) -> None:
    headers = message.metadata().properties
    if headers.get("task") != "shop.invoice":
        raise Reject(f"unknown task {headers.get('task')}")
    (prices,), _keywords, _workflow = message.json()
    result = {"total": sum(prices), "by": "plugin"}
    message.reply({"task_id": headers["id"], "status": "SUCCESS", "result": result})
