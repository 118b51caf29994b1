"""Tests Alembic with the environment of `alembic init` and with generated revisions."""

import sqlalchemy as sa
from alembic import command
from alembic.config import Config


def test_generated_revisions_are_applied_once(engine, tmp_path):
    models = sa.MetaData()
    command.init(Config(tmp_path / "alembic.ini"), str(tmp_path / "migrations"))
    env = tmp_path / "migrations/env.py"
    env.write_text(env.read_text().replace("target_metadata = None", "target_metadata = config.attributes['models']"))
    config = Config(tmp_path / "alembic.ini", attributes={"models": models})
    url = engine.url.render_as_string(hide_password=False)
    config.set_main_option("sqlalchemy.url", url + "&options=-ckalam.table_type%%3Dshared")

    def migrate():
        revision = command.revision(config, autogenerate=True).revision
        command.upgrade(config, "head")
        command.upgrade(config, "head")
        with engine.connect() as db:
            assert db.exec_driver_sql("SELECT * FROM alembic_version").all() == [(revision,)]
        # Fails if the reflected schema differs from the models.
        command.check(config)

    accounts = sa.Table(
        "accounts",
        models,
        sa.Column("id", sa.Integer, primary_key=True),
        sa.Column("name", sa.String(20), nullable=False, unique=True),
        sa.Column("created_at", sa.DateTime, server_default=sa.func.now()),
    )
    migrate()
    with engine.begin() as db:
        db.execute(accounts.insert().values(name="ada"))

    accounts.append_column(sa.Column("is_active", sa.Boolean, nullable=False, server_default=sa.true()))
    sa.Table(
        "orders",
        models,
        sa.Column("id", sa.BigInteger, primary_key=True),
        sa.Column("account_id", sa.ForeignKey("accounts.id", ondelete="CASCADE")),
        sa.Column("total", sa.Numeric(8, 2), index=True),
        # A String without a length would be reflected as TEXT, which Alembic reports as a change.
        sa.Column("note", sa.Text),
    )
    migrate()
    with engine.connect() as db:
        assert db.execute(sa.select(accounts.c.name, accounts.c.is_active)).all() == [("ada", True)]

    command.downgrade(config, "base")
    assert sa.inspect(engine).get_table_names() == ["alembic_version"]
