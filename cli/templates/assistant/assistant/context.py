"""Builds the part of the prompt that precedes the question, with the attachments or their best passages."""

from datetime import date

from kalam_link import AsyncClient, Row

from .history import fit_history, load_images, replay, size_of
from .messages import Message, Turn, text_of, text_part
from .models import embed
from .settings import EMBEDDING_MODEL, PROMPT_CHARACTERS

PROMPT_CHARACTERS_MIN = 1_000
# The procedure `ai.attach` splits a file in this way.
PASSAGE_CHARACTERS = 1_000
PASSAGE_OVERLAP = 200
EMBEDDING_BATCH = 32
INSTRUCTIONS = "You are a helpful assistant."
GAP = "\n[…]\n"


def join_passages(passages: list[Row], size: int) -> str:
    """Joins the passages of a file without their overlaps, and marks the gaps."""
    text, end = "", 0
    for passage in sorted(passages, key=lambda passage: passage["number"]):
        start = passage["number"] * (PASSAGE_CHARACTERS - PASSAGE_OVERLAP)
        text += GAP + passage["body"] if start > end else passage["body"][end - start :]
        end = start + PASSAGE_CHARACTERS
    return text + GAP if end < size else text


def date_note(question: Message) -> str:
    """The web app sends the date on the user's device, which can differ from the worker's."""
    try:
        return f" Today is {date.fromisoformat(question['metadata']['date']):%A, %Y-%m-%d}."
    except (KeyError, TypeError, ValueError):
        return ""


class Context:
    """The instructions, attachments and history that precede a question in the prompt."""

    def __init__(self, db: AsyncClient, conversation: str, position: int, turns: list[Turn]) -> None:
        self.db, self.conversation, self.position = db, conversation, position
        self.history = [replay(turn) for turn in turns[:-1]]
        self.question_id, self.question = turns[-1][0]["id"], text_of(turns[-1][0]["parts"])
        self.instructions = INSTRUCTIONS + date_note(turns[-1][0])
        self.meaning: list[float] | None = None
        self.budget = PROMPT_CHARACTERS
        self.messages: list[Message] = []

    async def build(self) -> None:
        """Selects about `budget` characters. Attachments get at least half if they need it."""
        sources = await self.read_attachments(max(self.budget // 2, self.budget - size_of(*self.history)))
        kept = fit_history(self.history, self.budget - sum(map(len, sources)))
        # The history can lack the oldest messages too.
        asked = await self.db.query(
            "SELECT count(*) AS count FROM messages WHERE conversation_id = $1 AND position < $2 AND role = 'user'",
            [self.conversation, self.position],
        )
        omitted = asked.rows[0]["count"] - 1 - len(kept)
        note = f"[The first {omitted} questions of this conversation and their answers are omitted.]"
        text = "\n\n".join([self.instructions, *([note] if omitted > 0 else []), *sources])
        self.messages = [{"id": "", "role": "system", "parts": [text_part(text)]}]
        self.messages += await load_images(self.db, [message for turn in kept for message in turn])

    async def halve(self) -> bool:
        """Returns false if the context cannot become smaller."""
        self.budget = min(self.budget, size_of(self.messages)) // 2
        if self.budget < PROMPT_CHARACTERS_MIN:
            return False
        await self.build()
        return True

    async def read_attachments(self, room: int) -> list[str]:
        """Returns sections of the prompt. The newest files are whole, and those that do not fit have passages."""
        found = await self.db.query(
            """SELECT a.id, a.message_id, a.file ->> 'name' AS name, length(a.content) AS size
            FROM attachments a JOIN messages m ON m.conversation_id = $1 AND m.id = a.message_id
            WHERE a.conversation_id = $1 AND m.position < $2 ORDER BY a.id DESC LIMIT 100""",
            [self.conversation, self.position],
        )
        reserved = room // 4 if sum(file["size"] for file in found.rows) > room else 0
        large, passages, sections = [], [], []
        for file in found.rows:
            if file["size"] <= room - reserved:
                room -= file["size"]
            else:
                large.append(file["id"])
        if large:
            wanted = max(room // PASSAGE_CHARACTERS, 1)
            arguments = [self.conversation, large, self.question, self.meaning, EMBEDDING_MODEL, wanted]
            passages = (await self.db.query("CALL best_passages($1, $2, $3, $4, $5, $6)", arguments)).rows
        for file in reversed(found.rows):
            name, size = file["name"], file["size"]
            if file["id"] in large:
                text = join_passages([one for one in passages if one["attachment_id"] == file["id"]], size)
                heading = f"Excerpts from the file {name}, whose {size} characters do not fit. […] marks an omission"
                sections.append(f"{heading}:\n{text}")
            elif whole := await self.db.query_one(
                "SELECT content FROM attachments WHERE conversation_id = $1 AND id = $2",
                [self.conversation, file["id"]],
            ):
                sections.append(f"The file {name}:\n{whole['content']}")
        if latest := [file["name"] for file in reversed(found.rows) if file["message_id"] == self.question_id]:
            sections.append(f"Attached to the latest question: {', '.join(latest)}")
        return sections

    async def embed_question(self) -> None:
        """Embeds the conversation's new passages, and the question if a search can use its embedding."""
        passages = "FROM passages WHERE conversation_id = $1"
        if not EMBEDDING_MODEL or not (await self.db.query(f"SELECT 1 {passages} LIMIT 1", [self.conversation])).rows:
            return
        missing = await self.db.query(
            f"""SELECT attachment_id, number, body {passages} AND embedding_model <> $2
            ORDER BY attachment_id DESC LIMIT 1000""",
            [self.conversation, EMBEDDING_MODEL],
        )
        for start in range(0, len(missing.rows), EMBEDDING_BATCH):
            batch = missing.rows[start : start + EMBEDDING_BATCH]
            for row, embedding in zip(batch, await embed([row["body"] for row in batch]), strict=True):
                await self.db.query(
                    """UPDATE passages SET embedding = $4, embedding_model = $5
                    WHERE conversation_id = $1 AND attachment_id = $2 AND number = $3""",
                    [self.conversation, row["attachment_id"], row["number"], embedding, EMBEDDING_MODEL],
                )
        [self.meaning] = await embed([self.question[:1_000]])
