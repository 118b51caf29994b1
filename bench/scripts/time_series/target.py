"""The interface through which the measurements load readings into each system."""

from abc import ABC, abstractmethod
from collections.abc import Callable

from .readings import Alert, Totals

CONNECTIONS = 4
TIMEOUT_S = 120

# Sends one encoded batch, and returns when it is committed and fsynced.
Writer = Callable[[bytes], None]


class Target(ABC):
    """A new server with the empty table `readings`."""

    @abstractmethod
    def connect(self) -> Writer:
        """Opens one of at most CONNECTIONS connections."""

    @abstractmethod
    def cpu_seconds(self) -> float: ...

    @abstractmethod
    def totals(self) -> Totals: ...

    @abstractmethod
    def disk_bytes(self) -> int:
        """Returns the size of the stored readings, without a write-ahead log. It may close the connections."""

    def wait_for_alerts(self, count: int) -> None:  # noqa: B027
        """Returns when `count` alerts have arrived. Only a system that delivers alerts after the commit has to wait."""

    def alerts(self) -> list[Alert]:
        """Returns all alerts so far. A keyed table has none."""
        return []
