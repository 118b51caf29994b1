"""The distributions of the statements' parameters, each for pgbench, for wrk's Lua and for Python."""

import random
from dataclasses import dataclass
from functools import cache
from itertools import accumulate

Value = int | str

ZIPF_EXPONENT = 1.5
# Devroye's rejection method, which pgbench also uses.
LUA_ZIPF = f"""
function zipf(count)
  local s, b = {ZIPF_EXPONENT} - 1, 2 ^ ({ZIPF_EXPONENT} - 1)
  while true do
    local x = math.floor(math.random() ^ (-1 / s))
    local t = (1 + 1 / x) ^ s
    if x <= count and math.random() * x * (t - 1) / (b - 1) <= t / b then return x end
  end
end"""

UUID_SUFFIX = "-7c1e-4b9a-8d35-f06e2a41c9b7"
# Maps consecutive numbers to distinct, scattered numbers of eight digits.
UUID_FIRST, UUID_STEP, UUID_RANGE = 10_000_000, 55_623_059, 90_000_000


@dataclass(frozen=True)
class Uniform:
    """A number from 1 to `count`."""

    count: int

    def nth(self, number: int) -> Value:
        return number

    def draw(self, generator: random.Random) -> Value:
        return self.nth(generator.randint(1, self.count))

    def pgbench(self) -> str:
        return f"random(1, {self.count})"

    def lua(self) -> str:
        return f"math.random({self.count})"


@dataclass(frozen=True)
class Fresh(Uniform):
    """A key that is almost never the same twice."""

    count: int = 2**53 - 1

    def draw(self, generator: random.Random) -> Value:
        return random.randint(1, self.count)


class UuidPrefix(Uniform):
    """The first eight digits of one of `count` UUIDs, whose order is unrelated to their creation."""

    def nth(self, number: int) -> Value:
        return UUID_FIRST + number * UUID_STEP % UUID_RANGE

    def pgbench(self) -> str:
        return f"{UUID_FIRST} + {super().pgbench()} * {UUID_STEP} % {UUID_RANGE}"

    def lua(self) -> str:
        return f"{UUID_FIRST} + {super().lua()} * {UUID_STEP} % {UUID_RANGE}"

    def uuid(self, number: int) -> str:
        return f"{self.nth(number)}{UUID_SUFFIX}"


class Zipf(Uniform):
    """A number from 1 to `count`, of which 1 is the most frequent."""

    def draw(self, generator: random.Random) -> Value:
        return generator.choices(range(1, self.count + 1), cum_weights=zipf_weights(self.count, ZIPF_EXPONENT))[0]

    def pgbench(self) -> str:
        return f"random_zipfian(1, {self.count}, {ZIPF_EXPONENT})"

    def lua(self) -> str:
        return f"zipf({self.count})"


@dataclass(frozen=True)
class Constant:
    """A string that needs no escaping in JSON."""

    text: str

    def draw(self, generator: random.Random) -> Value:
        return self.text

    def lua(self) -> str:
        return f"'{self.text}'"


Variable = Uniform | Constant


@cache
def zipf_weights(count: int, exponent: float) -> list[float]:
    return list(accumulate(rank**-exponent for rank in range(1, count + 1)))
