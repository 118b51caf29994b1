"""Casts the parameters whose type is known neither from their JSON encoding nor from the statement.

Other parameters stay bare. They take a column's type, so a cast would round values or prevent the use of an index.
"""

import base64
import re
from datetime import datetime
from decimal import Decimal

from ._native import sql_pieces
from .values import Params, encode_params

_BYTES = "decode({}::TEXT, 'base64')"
_NUMERIC = "{}::NUMERIC"
_TIMESTAMPTZ = "CAST({}::TEXT AS TIMESTAMPTZ)"
_DECIMAL_DIGITS_MAX = 38

# The patterns match lower-case code with a space between pieces. The placeholders within a match get their casts.
_PARAMETER = r"\$\d+"
_CONSTANT = rf"(?:{_PARAMETER}|[-.\d](?: [.\d])*|null)"
_CHOICE = rf"(?<!\.) (?:least|greatest|nullif) \((?: {_CONSTANT} ,)* {_CONSTANT} \)"
_END = r"(?= (?![:\[|]))"
_COMPARISON = rf"(?<!\|) {_PARAMETER}(?:(?: [<>=!])+|(?: not)? between {_PARAMETER} and) {_PARAMETER}{_END}"
_ARITHMETIC = rf" {_PARAMETER}(?: [-+*/%] {_PARAMETER})+{_END}"
_TO_BYTES = rf" {_PARAMETER} (?:: :|as) (?:bytea|bytes)(?= )"


def _contexts(functions: str, *others: str) -> list[re.Pattern[str]]:
    first_argument = rf"(?<!\.) (?:{functions}) \( {_PARAMETER} [,)]"
    return [re.compile(pattern) for pattern in (first_argument, _CHOICE, _COMPARISON, *others)]


_CONTEXTS = {
    _BYTES: _contexts("md5|sha224|sha256|sha384|sha512|encode|convert_from|length|octet_length|bit_length", _TO_BYTES),
    _NUMERIC: _contexts("abs|ceil|ceiling|floor|round|sign|trunc", _ARITHMETIC),
    _TIMESTAMPTZ: [re.compile(_CHOICE), re.compile(_COMPARISON)],
}


def bind(sql: str, params: Params) -> tuple[str, str]:
    """Returns the SQL with the casts that it needs, and the parameters as JSON text."""
    encoded = encode_params(params)
    casts = {f"${number}": cast for number, value in enumerate(params, 1) if (cast := _cast_of(value))}
    if not casts:
        return sql, encoded
    pieces = sql_pieces(sql)
    texts = [text for text, _ in pieces]
    code, index_at = _code(pieces)
    values, has_base64 = list(params), False
    for cast in set(casts.values()):
        for match in (match for context in _CONTEXTS[cast] for match in context.finditer(code)):
            for use in re.finditer(_PARAMETER, match[0]):
                if casts.get(use[0]) != cast:
                    continue
                texts[index_at[match.start() + use.start()]] = cast.format(use[0])
                index = int(use[0][1:]) - 1
                if isinstance(value := values[index], bytes | bytearray | memoryview):
                    values[index], has_base64 = base64.b64encode(bytes(value)).decode(), True
    return "".join(texts), encode_params(values) if has_base64 else encoded


def _cast_of(value: object) -> str | None:
    """Returns the cast of a value whose JSON form compares incorrectly. Dates, local times and UUIDs need none."""
    match value:
        case bytes() | bytearray() | memoryview():
            return _BYTES
        case Decimal() if value.is_finite() and sum(map(str.isdigit, f"{value:f}")) <= _DECIMAL_DIGITS_MAX:
            return _NUMERIC
        case int() if not -(2**63) <= value < 2**63:
            return _cast_of(Decimal(value))
        case datetime() if value.utcoffset() is not None:
            return _TIMESTAMPTZ
        case _:
            return None


def _code(pieces: list[tuple[str, bool]]) -> tuple[str, dict[int, int]]:
    """Returns the text that the patterns match, and the index of the piece at each offset. Quoted text becomes `?`."""
    words, index_at, offset = [], {}, 1
    for index, (text, is_code) in enumerate(pieces):
        if is_code:
            words.append(text.lower() if re.fullmatch(r"\$?\w+|.", text) else "?")
            index_at[offset] = index
            offset += len(words[-1]) + 1
    return f" {' '.join(words)} ", index_at
