"""Makes `ThreadPoolExecutor` run each function when it is submitted, because a handler has only one
thread. The results are the same unless the functions wait for each other."""

from collections.abc import Callable
from concurrent.futures import Future, thread
from typing import Any


def _submit(executor: Any, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    if executor._shutdown:
        raise RuntimeError("cannot schedule new futures after shutdown")
    if initialize := vars(executor).pop("initialize", None):
        initialize()
    future: Future[Any] = Future()
    try:
        future.set_result(function(*args, **kwargs))
    except Exception as error:
        future.set_exception(error)
    return future


def install() -> None:
    pool: Any = thread.ThreadPoolExecutor
    original = pool.__init__

    def create(
        executor: Any,
        max_workers: int | None = None,
        thread_name_prefix: str = "",
        initializer: Callable[..., object] | None = None,
        initargs: tuple[Any, ...] = (),
    ) -> None:
        original(executor, max_workers, thread_name_prefix)
        executor.initialize = initializer and (lambda: initializer(*initargs))

    pool.__init__, pool.submit = create, _submit
