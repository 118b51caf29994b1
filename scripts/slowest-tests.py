#!/usr/bin/env python3
"""Prints the slowest tests of the last run, from the JUnit reports that nextest and Vitest write into target/."""

from collections.abc import Iterator
from pathlib import Path
from xml.etree import ElementTree

TARGET = Path(__file__).resolve().parent.parent / "target"
TESTS_SHOWN = 30


def read_tests(report: Path) -> Iterator[tuple[float, str]]:
    """Yields the seconds and the name of each test in a report."""
    try:
        root = ElementTree.parse(report).getroot()
    except ElementTree.ParseError:
        print(f"{report} is incomplete, because its test run was interrupted")
        return
    for test in root.iter("testcase"):
        yield float(test.get("time", 0)), f"{test.get('classname')} {test.get('name')}"


def main() -> None:
    tests = [test for report in TARGET.glob("nextest/*/junit.xml") for test in read_tests(report)]
    # Several npm packages have test files of the same name.
    for report in TARGET.glob("vitest/*.xml"):
        tests += [(seconds, f"{report.stem} {name}") for seconds, name in read_tests(report)]
    slowest = sorted(tests, reverse=True)[:TESTS_SHOWN]
    if slowest:
        print(f"\nThe {len(slowest)} slowest of {len(tests)} tests:")
    for seconds, name in slowest:
        print(f"{seconds:7.1f} s  {name}")


if __name__ == "__main__":
    main()
