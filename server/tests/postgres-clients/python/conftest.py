"""The engine of the SQLAlchemy and Alembic tests."""

import os

import pytest
from sqlalchemy import create_engine


@pytest.fixture(scope="module")
def engine():
    url = os.environ["DATABASE_URL"].replace("postgresql:", "postgresql+psycopg:")
    engine = create_engine(url, connect_args={"options": "-c kalam.table_type=shared"}, pool_pre_ping=True)
    yield engine
    engine.dispose()
