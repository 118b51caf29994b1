"""Converts between Python values and cells, which are the JSON values of the wire format."""

import json
import math
from collections.abc import Callable, Mapping, Sequence
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from typing import Any, Literal
from uuid import UUID

Row = dict[str, Any]
Params = Sequence[object]

_EPOCH = datetime(1970, 1, 1)


def _timestamp(micros: int) -> datetime:
    return _EPOCH + timedelta(microseconds=micros)


def _json(cell: object) -> object:
    # An array has the type Json too, but arrives as a list.
    return json.loads(cell) if isinstance(cell, str) else cell


_READERS: dict[str, Callable[[Any], object]] = {
    "BigInt": int,
    "Float": float,
    "Double": float,
    "Decimal": Decimal,
    "Timestamp": _timestamp,
    "DateTime": lambda micros: _timestamp(micros).replace(tzinfo=timezone.utc),
    "Date": lambda days: _EPOCH.date() + timedelta(days=days),
    "Time": lambda micros: _timestamp(micros).time(),
    "Json": _json,
    "File": _json,
    "Bytes": bytes,
    "Uuid": UUID,
    "Embedding": lambda cells: [float(cell) for cell in cells],
}


ElementType = Literal[
    "BIGINT", "REAL", "FLOAT", "DOUBLE", "DECIMAL", "TIMESTAMP", "TIMESTAMPTZ", "DATE", "TIME", "UUID", "BYTES"
]

_ELEMENT_READERS = {name.upper(): read for name, read in _READERS.items()} | {
    "REAL": float,
    "TIMESTAMPTZ": _READERS["DateTime"],
}


def typed_array(array: Sequence[object] | None, element_type: ElementType) -> list[Any] | None:
    """Converts an array's elements from their JSON encoding. A result does not say which type they have."""
    if not (read := _ELEMENT_READERS.get(element_type)):
        raise ValueError(f"`{element_type}` is not an element type that needs a conversion")
    return None if array is None else [None if cell is None else read(cell) for cell in array]


class RowReader:
    """A converter from the rows of one schema to dictionaries with Python values."""

    def __init__(self, schema: list[dict[str, Any]]) -> None:
        self.names = _distinct([field["name"] for field in schema])
        readers = [_READERS.get(_type_name(field["data_type"])) for field in schema]
        self._readers = [(name, read) for name, read in zip(self.names, readers, strict=True) if read]

    def convert(self, row: Row) -> Row:
        """Converts the cells of a row in place."""
        for name, read in self._readers:
            if (cell := row.get(name)) is not None:
                try:
                    row[name] = read(cell)
                except (ArithmeticError, TypeError, ValueError, AttributeError) as error:
                    raise ValueError(f"Python cannot represent a value of `{name}`: cast it to TEXT") from error
        return row


def _type_name(data_type: str | dict[str, object]) -> str:
    # A type with parameters is an object, whose only key is the name.
    return data_type if isinstance(data_type, str) else next(iter(data_type))


def readable_rows(schema: list[dict[str, Any]], rows: list[list[object]]) -> list[Row]:
    """Converts rows to JSON that a language model can read."""
    names = _distinct([field["name"] for field in schema])
    types = [_type_name(field.get("element_type") or field["data_type"]) for field in schema]
    return [dict(zip(names, map(_readable, row, types), strict=True)) for row in rows]


def _readable(cell: Any, type_name: str) -> object:
    if isinstance(cell, list) and not (type_name == "Bytes" and all(isinstance(byte, int) for byte in cell)):
        return [_readable(item, type_name) for item in cell]
    if cell is None or type_name not in ("Date", "Time", "Timestamp", "DateTime", "Json", "File", "Bytes"):
        return cell
    if type_name == "Bytes":
        return f"\\x{bytes(cell).hex()}"
    try:
        value = _READERS[type_name](cell)
    except OverflowError:
        return "[out of range: cast the value to TEXT]"
    if isinstance(value, datetime):
        # A TIMESTAMP can be a local time, such as the result of AT TIME ZONE.
        zone = "Z" if type_name == "DateTime" else ""
        return value.replace(tzinfo=None).isoformat(timespec="microseconds") + zone
    return value.isoformat() if isinstance(value, date | time) else value


def _distinct(names: list[str]) -> list[str]:
    """Renames duplicates to `name_2`, `name_3`, …, as the other clients do."""
    taken, result = set(names), list[str]()
    counts: dict[str, int] = {}
    for name in names:
        count = counts.get(name, 0) + 1
        while count > 1 and f"{name}_{count}" in taken:
            count += 1
        counts[name] = count
        result.append(f"{name}_{count}" if count > 1 else name)
    return result


def encode_params(params: Params) -> str:
    """Returns the values of `$1`, `$2`, … as JSON text."""
    if isinstance(params, str | bytes) or not isinstance(params, Sequence):
        raise TypeError(f"the parameters must be a list or a tuple, not {type(params).__name__}")
    return _dump([_parameter(f"${number}", value) for number, value in enumerate(params, 1)])


def encode_key(key: Mapping[str, object]) -> str:
    return _dump({name: _parameter(f"`{name}`", value) for name, value in key.items()})


def _parameter(name: str, value: object) -> object:
    try:
        # JSON and FILE columns accept a string, which keeps the order of the keys and the digits of the numbers.
        return _dump(value) if isinstance(value, dict) else _cell(value)
    except TypeError as error:
        raise TypeError(f"{name}: {error}") from None
    except ValueError as error:
        raise ValueError(f"{name}: {error}") from None


def _cell(value: object) -> object:
    match value:
        case int() if not -(2**63) <= value < 2**63:
            return str(value)
        case float() if not math.isfinite(value):
            return json.dumps(value)
        case str():
            value.encode()  # Rejects an unpaired surrogate.
            return value
        case None | int() | float() | dict():
            return value
        case list() | tuple():
            return [_cell(item) for item in value]
        case _:
            return _other(value)


def _other(value: object) -> object:
    """Encodes a value that JSON has no type for."""
    match value:
        case datetime() | date() | time():
            return value.isoformat()
        case Decimal():
            return format(value, "f")
        case UUID():
            return str(value)
        case bytes() | bytearray() | memoryview():
            return list(bytes(value))
        case _ if callable(to_list := getattr(value, "tolist", None)):
            return _cell(to_list())  # An array or a number of NumPy.
        case _:
            raise TypeError(
                f"a value of type {type(value).__name__} cannot be stored: convert it to str, bytes or dict"
            )


def _dump(value: object) -> str:
    return json.dumps(value, default=_other, ensure_ascii=False, allow_nan=False, separators=(",", ":"))
