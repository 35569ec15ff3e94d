"""Makes `ThreadPoolExecutor` run each function when it is submitted, because a handler has only one
thread. The results are the same unless the functions wait for each other."""

from collections.abc import Callable
from concurrent.futures import Future, thread
from typing import Any

from .for_threading import Workers


def _submit(executor: Any, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    if executor._shutdown:
        raise RuntimeError("cannot schedule new futures after shutdown")
    executor._simulated_workers.prepare()
    future: Future[Any] = Future()
    try:
        future.set_result(executor._simulated_workers.run(lambda: function(*args, **kwargs)))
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
        initialize = (lambda: initializer(*initargs)) if initializer else None
        executor._simulated_workers = Workers(executor._thread_name_prefix, initialize)

    pool.__init__, pool.submit = create, _submit
