"""Runs Alembic for failed-migrations.test.ts. The second migration exists if its last statement is given."""

import os
import sys
from pathlib import Path

from alembic import command
from alembic.config import Config

LAST_STATEMENT = sys.argv[1]

INITIAL = """
op.create_table("legacy", sa.Column("id", sa.Integer, primary_key=True))
op.create_table("notes", sa.Column("id", sa.Integer, primary_key=True), sa.Column("title", sa.Text), sa.Column("stars", sa.Text))
"""

CHANGE = f"""
op.create_table("tags", sa.Column("id", sa.Integer, primary_key=True))
op.drop_table("legacy")
op.add_column("notes", sa.Column("heading", sa.Text))
op.execute("UPDATE notes SET heading = title")
op.drop_column("notes", "title")
op.alter_column("notes", "stars", type_=sa.Integer, postgresql_using="stars::integer")
op.create_index("headings", "notes", ["heading"])
op.execute({LAST_STATEMENT!r})
"""


def write_revision(name, previous, body):
    lines = "".join(f"    {line}\n" for line in body.strip().splitlines())
    Path(f"migrations/versions/{name}.py").write_text(
        f"import sqlalchemy as sa\nfrom alembic import op\nrevision, down_revision = {name!r}, {previous!r}\ndef upgrade():\n{lines}"
    )


if not LAST_STATEMENT:
    command.init(Config("alembic.ini"), "migrations")
    write_revision("initial", None, INITIAL)
else:
    write_revision("change", "initial", CHANGE)

config = Config("alembic.ini")
config.set_main_option("sqlalchemy.url", os.environ["DATABASE_URL"].replace("postgresql:", "postgresql+psycopg:"))
command.upgrade(config, "head")
