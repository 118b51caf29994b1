"""The tool for language models, and its undo."""

import asyncio
import json

import pytest
from conftest import REPOSITORY, blocks_of
from kalam_link import KalamError, UndoResult

GUIDE = "guides/agent-access.md"
TABLES = {"app.tasks": ["insert", "update"]}
INSERT = "INSERT INTO tasks (title) VALUES ('a'), ('b')"


@pytest.fixture
def service(root):
    root.query(blocks_of(GUIDE, "sql")[0] + (REPOSITORY / "link-ts/agent/migration.sql").read_text())
    root.query("CREATE USER ada WITH INTERNAL")
    return root


def titles(service):
    return [row["title"] for row in service.as_user("ada").query("SELECT title FROM app.tasks ORDER BY title").rows]


def test_the_guide(service, capsys):
    [code] = blocks_of(GUIDE, "python")
    exec(code, {"service": service})
    assert capsys.readouterr().out.splitlines() == [line.split("  # ")[1] for line in code.splitlines() if "#" in line]


def test_results_are_those_of_javascript_and_errors_reach_the_model(service):
    run = service.start_run("ada", "one", TABLES, max_rows=1)
    assert "due DATE" in run.description
    for expression, value in json.loads((REPOSITORY / "link-core/agent-values.json").read_text()).items():
        assert run.sql(f"SELECT {expression} AS value") == {"rows": [{"value": value}]}, expression
    assert "may not DELETE" in run.sql("DELETE FROM tasks")["error"]
    assert "surrogate" in run.sql("SELECT '\ud800'")["error"]
    assert "change fewer rows" in run.sql(INSERT)["hint"]
    with pytest.raises(KalamError, match="missing"):
        service.start_run("ada", "one", {"missing": []})


def test_repeated_calls_restarts_and_conflicts(service, server):
    async def main():
        async with server.async_client() as client:
            ada = client.as_user("ada")
            for _ in range(2):
                run = await client.start_run("ada", "one", TABLES, max_rows=2, restart=True)
                assert [await run.sql(INSERT, "call") for _ in range(2)] == [{"changed": 2}] * 2
                assert titles(service) == ["a", "b"]
            await ada.query("UPDATE app.tasks SET title = 'mine' WHERE title = 'b'")
            assert await ada.undo_run("one") == UndoResult("conflict", conflicts=[2])
            result = await ada.undo_run("one", keep_edits=True)
            assert (result.status, result.changes) == ("partial", 1)
            assert [(change.position, change.reason) for change in result.skipped] == [(2, "was changed later")]
            assert await ada.undo_run("unknown") == UndoResult("not_found")
            run = await client.start_run("ada", "one", TABLES, restart=True)
            assert [change.key for change in run.skipped] == [result.skipped[0].key]
            assert titles(service) == ["mine"]

    asyncio.run(main())
