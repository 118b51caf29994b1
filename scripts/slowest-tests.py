#!/usr/bin/env python3
"""Prints the slowest and the failed tests of the last run, from the JUnit reports that nextest and Vitest write into target/."""

from collections.abc import Iterator
from pathlib import Path
from xml.etree import ElementTree

TARGET = Path(__file__).resolve().parent.parent / "target"
TESTS_SHOWN = 30
FAILURE_CHARACTERS_SHOWN = 600


def read_tests(report: Path) -> Iterator[tuple[float, str, str | None]]:
    """Yields the seconds, the name and the failure message of each test in a report."""
    try:
        root = ElementTree.parse(report).getroot()
    except ElementTree.ParseError:
        print(f"{report} is incomplete, because its test run was interrupted")
        return
    for test in root.iter("testcase"):
        yield float(test.get("time", 0)), f"{test.get('classname')} {test.get('name')}", test.findtext("failure")


def main() -> None:
    tests = [test for report in TARGET.glob("nextest/*/junit.xml") for test in read_tests(report)]
    # Several npm packages have test files of the same name.
    for report in TARGET.glob("vitest/*.xml"):
        tests += [(seconds, f"{report.stem} {name}", failure) for seconds, name, failure in read_tests(report)]
    slowest = sorted(((seconds, name) for seconds, name, _ in tests), reverse=True)[:TESTS_SHOWN]
    if slowest:
        print(f"\nThe {len(slowest)} slowest of {len(tests)} tests:")
    for seconds, name in slowest:
        print(f"{seconds:7.1f} s  {name}")
    for _, name, failure in tests:
        if failure is not None:
            print(f"\n{name} failed:\n{failure[:FAILURE_CHARACTERS_SHOWN]}")


if __name__ == "__main__":
    main()
