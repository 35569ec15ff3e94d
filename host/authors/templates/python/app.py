"""Greets: each message is a name, and the greeting goes to the queue `{{name}}.out`."""

from oncue import Message, Reject, handler, put


@handler
def greet(message: Message) -> None:
    name = message.text()
    if not name:
        raise Reject("the name is empty")
    print(f"greets {name}")
    put("{{name}}.out", f"hello {name}")
