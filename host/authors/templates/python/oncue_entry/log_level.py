"""Lets `logging` write INFO and above to the task's log, unless the project configures it."""

import logging


def install() -> None:
    """Adds no handler, which would make the project's own `basicConfig` do nothing."""
    logging.getLogger().setLevel(logging.INFO)
    if logging.lastResort:
        logging.lastResort.setLevel(logging.NOTSET)
        logging.lastResort.setFormatter(logging.Formatter("%(levelname)s %(name)s: %(message)s"))
