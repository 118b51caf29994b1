"""The tables, rows and variables of the measured applications. Both systems get the same rows and indexes."""

import json
import random
from abc import ABC, abstractmethod
from collections.abc import Iterable
from datetime import datetime, timedelta
from functools import cache
from itertools import islice
from string import ascii_lowercase

from .databases import Database, KalamDB
from .statements import MEMBER, ROOT, parse
from .variables import Constant, Fresh, Uniform, UuidPrefix, Variable, Zipf, zipf_weights

POSTS_PER_ROOM, MESSAGES_PER_TICKET, TICKETS_PER_CUSTOMER, NOTES_PER_FOLDER = 100, 40, 10, 40
ROWS_PER_COPY, ROWS_PER_INSERT = 5_000, 50_000
VECTORS, DIMENSIONS = 1_000, 384

# The lower id is updated first, so that PostgreSQL cannot deadlock.
TRANSFER = """CREATE FUNCTION transfer(payer BIGINT, payee BIGINT) RETURNS BIGINT LANGUAGE plpgsql AS $$
DECLARE amount BIGINT := CASE WHEN payer < payee THEN 1 ELSE -1 END;
BEGIN
  UPDATE accounts SET balance = balance - amount WHERE id = least(payer, payee);
  UPDATE accounts SET balance = balance + amount WHERE id = greatest(payer, payee);
  RETURN 1;
END $$"""


class Schema(ABC):
    def __init__(self, file_name: str, variables: dict[str, Variable], data_bytes: int) -> None:
        self.statements = parse(file_name, variables)
        # The approximate size of the largest table's values.
        self.data_bytes = data_bytes

    @abstractmethod
    def load(self, database: Database) -> None: ...


class Chat(Schema):
    """A chat with integer keys and short rows. At scale 1, it has 200,000 posts in 2,000 rooms."""

    def __init__(self, scale: float) -> None:
        self.rooms = rooms = max(round(2_000 * scale), 20)
        self.joined, self.lists = min(rooms, 100), max(min(rooms // 2, 100), 10)
        self.accounts = Zipf(rooms * 50)
        sizes = {"room": rooms, "person": rooms, "id": POSTS_PER_ROOM, "joined": self.joined, "list": self.lists, "todo": self.lists * 50}
        variables: dict[str, Variable] = {name: Uniform(size) for name, size in sizes.items()}
        variables |= {"fresh": Fresh(), "payer": self.accounts, "payee": self.accounts}
        super().__init__("app-queries.sql", variables, rooms * POSTS_PER_ROOM * 120)

    def load(self, database: Database) -> None:
        posts = "posts (room BIGINT, id BIGINT, author BIGINT, sent_at TIMESTAMP, likes INT, body TEXT, PRIMARY KEY (room, id))"
        create_shared(database, "RESTRICTED", posts)
        create_shared(database, "PRIVATE", "readers (name TEXT, room BIGINT, PRIMARY KEY (name, room))")
        create_shared(
            database,
            "PUBLIC",
            "people (id BIGINT PRIMARY KEY, badge BIGINT UNIQUE, name TEXT)",
            "rooms (id BIGINT PRIMARY KEY, name TEXT, owner BIGINT)",
            "members (person BIGINT, room BIGINT, last_read BIGINT, PRIMARY KEY (person, room))",
            "events (id BIGINT PRIMARY KEY, room BIGINT, body TEXT)",
            "copied (id BIGINT PRIMARY KEY, room BIGINT, body TEXT)",
            "presence (person BIGINT PRIMARY KEY, room BIGINT, visits BIGINT)",
            "accounts (id BIGINT PRIMARY KEY, balance BIGINT)",
        )
        create_per_user(database, "todos", "id BIGINT, list BIGINT, done BOOLEAN, title TEXT", index="list, done")
        rooms, lists, joined = self.rooms, self.lists, "room IN (SELECT room FROM readers WHERE name = CURRENT_USER)"
        database.run(
            "CREATE INDEX ON members (room)",
            "CREATE INDEX ON posts (room, sent_at DESC)",
            "CREATE VIEW signed_posts AS SELECT p.room, p.id, p.body, a.name FROM posts p JOIN people a ON a.id = p.author",
            f"CREATE POLICY joined ON posts FOR SELECT USING ({joined})",
            f"CREATE POLICY liked ON posts FOR UPDATE USING ({joined})",
            TRANSFER,
            f"INSERT INTO people SELECT n, n, 'person-' || n FROM generate_series(1, {rooms}) s(n)",
            f"INSERT INTO rooms SELECT n, 'room-' || n + 1000, n FROM generate_series(1, {rooms}) s(n)",
            f"INSERT INTO presence SELECT n, n, 0 FROM generate_series(1, {rooms}) s(n)",
            f"INSERT INTO readers SELECT '{MEMBER}', n FROM generate_series(1, {self.joined}) s(n)",
            *insert_series(f"members SELECT n / 10 + 1, (n / 10 + n % 10 * 199) % {rooms} + 1, 91 + n % 10", rooms * 10),
            *insert_series("accounts SELECT n + 1, 1000000", self.accounts.count),
            *self.insert_posts(1, rooms),
        )
        todos = f"todos (id, list, done, title) SELECT n + 1, n % {lists} + 1, n / {lists} % 5 > 0, 'Answer letter ' || n"
        database.run(*insert_series(todos, lists * 50), user=MEMBER)

    def insert_posts(self, first_room: int, rooms: int) -> list[str]:
        """As in a real chat, the posts of a room are not adjacent."""
        posts = f"""posts SELECT n % {rooms} + {first_room}, n / {rooms} + 1, (n % {rooms} + n / {rooms} % 10 * 199) % {self.rooms} + 1,
            to_timestamp(1767225600 + n), n % 7,
            'Message ' || n || ': shall we meet at the station at half past six, or is that too early?'"""
        return insert_series(posts, rooms * POSTS_PER_ROOM)


class CrowdedChat(Chat):
    """The chat with ten times the posts. The additional ones are in rooms that no statement reads."""

    def load(self, database: Database) -> None:
        super().load(database)
        database.run(*self.insert_posts(self.rooms + 1, 9 * self.rooms))


class CoveredChat(Chat):
    """The chat with an index that includes all columns of the posts."""

    def load(self, database: Database) -> None:
        super().load(database)
        database.run("CREATE INDEX ON posts (room, id) INCLUDE (author, sent_at, likes, body)")


class Tickets(Schema):
    """A help desk with UUID keys, JSON, and bodies of 100 bytes to 4 kB. At scale 1, it has 20,000 messages in 500 tickets."""

    def __init__(self, scale: float) -> None:
        self.customers = UuidPrefix(max(round(50 * scale), 2))
        self.tickets = UuidPrefix(self.customers.count * TICKETS_PER_CUSTOMER)
        self.messages = UuidPrefix(self.tickets.count * MESSAGES_PER_TICKET)
        self.folders = Uniform(self.customers.count)
        self.notes = UuidPrefix(self.folders.count * NOTES_PER_FOLDER)
        variables: dict[str, Variable] = {"customer": self.customers, "ticket": self.tickets, "message": self.messages}
        variables |= {"folder": self.folders, "note": self.notes}
        super().__init__("app-queries-tickets.sql", variables, self.messages.count * 1_200)

    def load(self, database: Database) -> None:
        create_shared(
            database,
            "PUBLIC",
            "customers (id UUID PRIMARY KEY, name TEXT, profile JSONB)",
            "tickets (id UUID PRIMARY KEY, customer UUID, subject TEXT, read_at TIMESTAMP)",
            "messages (id UUID PRIMARY KEY, ticket UUID, sender UUID, sent_at TIMESTAMP, meta JSONB, body TEXT)",
            "drafts (id UUID PRIMARY KEY, ticket UUID, meta JSONB, body TEXT)",
        )
        create_per_user(
            database, "notes", "id UUID, folder BIGINT, written_at TIMESTAMP, meta JSONB, body TEXT", index="folder, written_at"
        )
        database.run("CREATE INDEX ON tickets (customer)", "CREATE INDEX ON messages (ticket, sent_at)", "CREATE INDEX ON drafts (ticket)")
        generator, customers, tickets, messages = random.Random(1), self.customers, self.tickets, self.messages

        def any_customer() -> str:
            return customers.uuid(generator.randint(1, customers.count))

        profiles = [json.dumps({"plan": plan, "locale": "en-GB", "notify": {"email": True}}) for plan in ["free", "team", "business"]]
        copy(database, "customers", ([customers.uuid(n), f"customer-{n}", profiles[n % 3]] for n in numbers(customers)))
        # The last fifth of the messages is unread.
        read_at = moment(messages.count * 4 // 5)
        copy(
            database,
            "tickets",
            ([tickets.uuid(n), customers.uuid(n % customers.count + 1), f"Ticket {n}", read_at] for n in numbers(tickets)),
        )
        rows = (
            [messages.uuid(n), tickets.uuid(n % tickets.count + 1), any_customer(), moment(n), *content(generator)]
            for n in numbers(messages)
        )
        copy(database, "messages", rows)
        notes = ([self.notes.uuid(n), n % self.folders.count + 1, moment(n), *content(generator)] for n in numbers(self.notes))
        columns = "id, folder, written_at, meta, body"
        if isinstance(database, KalamDB):
            copy(database, f"notes ({columns})", notes, user=MEMBER)
        else:
            # PostgreSQL rejects a COPY to which a policy applies.
            copy(database, f"notes (owner, {columns})", ([MEMBER, *note] for note in notes))


class Vectors(Schema):
    """One user's embeddings. PostgreSQL needs pgvector."""

    def __init__(self, scale: float) -> None:
        generator = random.Random(1)
        query, *self.vectors = (json.dumps([round(generator.gauss(0, 1), 4) for _ in range(DIMENSIONS)]) for _ in range(1 + VECTORS))
        super().__init__("app-queries-vectors.sql", {"query": Constant(query)}, VECTORS * DIMENSIONS * 4)

    def load(self, database: Database) -> None:
        if not isinstance(database, KalamDB):
            database.run("CREATE EXTENSION vector")
        for table in ["plain", "indexed"]:
            database.run(f"CREATE TABLE {table} (id BIGINT PRIMARY KEY, embedding VECTOR({DIMENSIONS}))")
            copy(database, table, enumerate(self.vectors))
        if isinstance(database, KalamDB):
            database.run("CREATE INDEX ON indexed USING vector (embedding)")


def create_shared(database: Database, access_level: str, *tables: str) -> None:
    for table in tables:
        if isinstance(database, KalamDB):
            database.run(f"CREATE SHARED TABLE {table} WITH (ACCESS_LEVEL='{access_level}')")
        else:
            database.run(f"CREATE TABLE {table}")
            if access_level == "RESTRICTED":
                database.run(f"ALTER TABLE {table.split()[0]} ENABLE ROW LEVEL SECURITY")


def create_per_user(database: Database, name: str, columns: str, index: str) -> None:
    """Creates a USER table, or its counterpart in PostgreSQL: a table with an owner column and a policy."""
    if isinstance(database, KalamDB):
        database.run(f"CREATE USER TABLE {name} ({columns}, PRIMARY KEY (id))", f"CREATE INDEX ON {name} ({index})")
    else:
        create_shared(database, "RESTRICTED", f"{name} (owner TEXT DEFAULT CURRENT_USER, {columns}, PRIMARY KEY (owner, id))")
        database.run(f"CREATE INDEX ON {name} (owner, {index})", f"CREATE POLICY own ON {name} USING (owner = CURRENT_USER)")


def insert_series(table_and_select: str, rows: int) -> list[str]:
    """Returns the statements that insert one row for each n from 0."""
    series = (f"generate_series({first}, {min(first + ROWS_PER_INSERT, rows) - 1})" for first in range(0, rows, ROWS_PER_INSERT))
    return [f"INSERT INTO {table_and_select} FROM {source} s(n)" for source in series]


def copy(database: Database, table: str, rows: Iterable[Iterable[object]], user: str = ROOT) -> None:
    lines = ("\t".join(map(str, row)) + "\n" for row in rows)
    while batch := "".join(islice(lines, ROWS_PER_COPY)):
        database.connection(user).copy(f"COPY {table} FROM STDIN", batch.encode())


def numbers(keys: Uniform) -> range:
    return range(1, keys.count + 1)


def moment(seconds: int) -> str:
    return str(datetime.fromisoformat("2026-01-01") + timedelta(seconds=seconds))


def content(generator: random.Random) -> tuple[str, str]:
    """Returns a JSON document and a body, whose length is log-uniform and averages about 1 kB."""
    tags = generator.sample(["billing", "login", "export", "mobile", "urgent", "spam"], 2)
    meta = {
        "channel": generator.choice(["email", "chat", "phone", "form"]),
        "tags": tags,
        "seen": False,
        "client": {"build": generator.randrange(999)},
    }
    length = round(100 * 40 ** generator.random())
    start = generator.randrange(len(prose()) - length)
    return json.dumps(meta), prose()[start : start + length]


@cache
def prose() -> str:
    """Returns about 4 MB of invented words. Their frequencies follow Zipf's law, so that they compress like natural text."""
    generator = random.Random(1)
    words = ["".join(generator.choices(ascii_lowercase, k=generator.randint(2, 9))) for _ in range(20_000)]
    words[100] = "refund"
    return " ".join(generator.choices(words, cum_weights=zipf_weights(len(words), 1), k=600_000))
