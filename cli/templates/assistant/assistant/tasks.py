"""Gives the model SQL on the user's task list. The web app shows the changes, and can undo them."""

from kalam_link import AsyncClient, AsyncRun, Event

from .messages import Part, Turn

UNDONE = "This change was undone, because the answer was interrupted. Repeat it."


async def start_task_run(service: AsyncClient, event: Event, question_id: str) -> AsyncRun:
    """Starts the answer's run. It first undoes the changes of earlier attempts and earlier answers to the question."""
    db, prefix = service.as_user(event.user), f"{event.row['conversation_id']}/{question_id}/"
    run_id = prefix + event.row["id"]
    replaced = await db.query(
        "SELECT DISTINCT run FROM agent.changes WHERE starts_with(run, $1) AND run <> $2 AND status = 'applied'",
        [prefix, run_id],
    )
    for row in replaced.rows:
        await db.undo_run(row["run"], keep_edits=True)
    return await service.start_run(
        event.user,
        run_id,
        {"tasks": ["insert", "update", "delete"]},
        max_rows=200,
        seconds=3_600,
        # The previous attempt can have made a change without storing its result.
        restart=event.attempt > 1,
    )


def mark_undone(turn: Turn) -> Turn:
    """Tells the model that the changes of the previous attempt are undone."""

    def mark(part: Part) -> Part:
        output = part.get("output")
        is_change = part["type"] == "tool-sql" and isinstance(output, dict) and output.get("changed")
        return {**part, "output": {"error": UNDONE}} if is_change else part

    return [{**message, "parts": [mark(part) for part in message["parts"]]} for message in turn]
