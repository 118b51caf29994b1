"""Generates the readings, encodes them for each system, and computes what each system must contain afterwards."""

import struct
from collections.abc import Callable

import numpy
import pyarrow

from app_queries.wire import copy_messages

SENSORS = 1_000
# A reading above this temperature is an alert.
THRESHOLD = 30
READINGS_PER_ALERT = 10_000
START_US = 1_767_225_600_000_000
POSTGRES_EPOCH_US = 946_684_800_000_000

COLUMNS = "sensor INT NOT NULL, taken_at TIMESTAMP NOT NULL, temperature DOUBLE PRECISION NOT NULL"
# The number of rows, and the sum of each column: of the times in milliseconds since the start, and of the temperatures in hundredths.
Totals = tuple[int, int, int, int]
# An alert's sensor, and its temperature in hundredths.
Alert = tuple[int, int]


class Readings:
    """Each sensor reports once per second, in turn. A temperature has two decimals, and varies around its sensor's mean."""

    def __init__(self, batches: int, batch_rows: int) -> None:
        self.batches, self.batch_rows, self.count = batches, batch_rows, batches * batch_rows
        generator = numpy.random.default_rng(0)
        self.sensors = numpy.arange(self.count, dtype="int32") % SENSORS
        means = generator.integers(1_500, 2_500, SENSORS, dtype="int16")
        self.hundredths = means[self.sensors] + generator.integers(-200, 200, self.count, dtype="int16")
        alerts = generator.choice(self.count, max(1, self.count // READINGS_PER_ALERT), replace=False)
        self.hundredths[alerts] = generator.integers(THRESHOLD * 100 + 1, 4_000, len(alerts))
        self.encoded: dict[Encoder, list[bytes]] = {}

    def totals(self) -> Totals:
        return self.count, int(self.sensors.sum()), self.count * (self.count - 1) // 2, int(self.hundredths.sum())

    def alerts(self) -> list[Alert]:
        is_alert = self.hundredths > THRESHOLD * 100
        return sorted(zip(self.sensors[is_alert].tolist(), self.hundredths[is_alert].tolist(), strict=True))

    def payloads(self, encode: "Encoder") -> list[bytes]:
        if encode not in self.encoded:
            self.encoded[encode] = [encode(self.batch(number)) for number in range(self.batches)]
        return self.encoded[encode]

    def batch(self, number: int) -> pyarrow.RecordBatch:
        start, end = number * self.batch_rows, (number + 1) * self.batch_rows
        times = (START_US + numpy.arange(start, end) * 1_000).astype("datetime64[us]")
        return pyarrow.record_batch({"sensor": self.sensors[start:end], "taken_at": times, "temperature": self.hundredths[start:end] / 100})


Encoder = Callable[[pyarrow.RecordBatch], bytes]


def arrow_stream(batch: pyarrow.RecordBatch) -> bytes:
    output = pyarrow.BufferOutputStream()
    with pyarrow.ipc.new_stream(output, batch.schema) as writer:
        writer.write_batch(batch)
    return bytes(output.getvalue())


def binary_copy(batch: pyarrow.RecordBatch) -> bytes:
    """Returns the protocol messages of a COPY in PostgreSQL's binary format, in which each value follows its length."""
    sensors, times, temperatures = (column.to_numpy() for column in batch.columns)
    rows = numpy.empty(len(batch), ">i2, >i4, >i4, >i4, >i8, >i4, >f8")
    for name, values in zip(rows.dtype.names, [3, 4, sensors, 8, times.astype("int64") - POSTGRES_EPOCH_US, 8, temperatures], strict=True):
        rows[name] = values
    return copy_messages(b"PGCOPY\n\xff\r\n\0" + struct.pack("!ii", 0, 0) + rows.tobytes() + struct.pack("!h", -1))
