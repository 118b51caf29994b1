"""Tests SQLAlchemy's ORM and reflection."""

from datetime import datetime
from decimal import Decimal
from uuid import UUID, uuid4

import pytest
import sqlalchemy as sa
from sqlalchemy import orm
from sqlalchemy.dialects.postgresql import JSONB, insert
from sqlalchemy.orm import Mapped, mapped_column, relationship


class Base(orm.DeclarativeBase):
    pass


class Author(Base):
    __tablename__ = "authors"
    id: Mapped[int] = mapped_column(primary_key=True)
    name: Mapped[str] = mapped_column(sa.String(30), unique=True)
    token: Mapped[UUID] = mapped_column(default=uuid4)
    profile: Mapped[dict] = mapped_column(JSONB, default=dict)
    created_at: Mapped[datetime] = mapped_column(sa.DateTime(timezone=True), server_default=sa.func.now())
    books: Mapped[list["Book"]] = relationship(cascade="all, delete-orphan", order_by="Book.id")


class Book(Base):
    __tablename__ = "books"
    id: Mapped[int] = mapped_column(primary_key=True)
    author_id: Mapped[int] = mapped_column(sa.ForeignKey("authors.id"), index=True)
    title: Mapped[str]
    price: Mapped[Decimal | None] = mapped_column(sa.Numeric(8, 2))
    rating: Mapped[float | None]
    cover: Mapped[bytes | None]


@pytest.fixture(scope="module", autouse=True)
def tables(engine):
    Base.metadata.create_all(engine)
    # The second call must find the tables in the catalog.
    Base.metadata.create_all(engine)
    yield
    Base.metadata.drop_all(engine)
    assert sa.inspect(engine).get_table_names() == []


@pytest.fixture
def session(engine):
    with orm.Session(engine) as session:
        session.execute(sa.delete(Book))
        session.execute(sa.delete(Author))
        books = [Book(title="Notes", price=Decimal("9.50"), rating=0.1, cover=b"\x00\xff"), Book(title="Letters")]
        session.add_all([Author(name="ada", profile={"city": "London"}, books=books), Author(name="bob")])
        session.commit()
        session.expunge_all()
        yield session


def test_objects_are_read_updated_and_deleted(session):
    ada = session.scalars(sa.select(Author).where(Author.profile["city"].astext == "London")).one()
    assert ada.created_at.tzinfo and ada.token.version == 4
    notes = ada.books[0]
    notes.price += 1
    session.commit()
    assert (notes.price, notes.rating, notes.cover) == (Decimal("10.50"), 0.1, b"\x00\xff")
    with pytest.raises(sa.exc.IntegrityError), session.begin_nested():
        session.add(Author(name="ada"))
    session.delete(ada)
    session.commit()
    assert (session.query(Author).count(), session.query(Book).count()) == (1, 0)


@pytest.mark.parametrize("load", [orm.lazyload, orm.joinedload, orm.selectinload, orm.subqueryload])
def test_relationships_load(session, load):
    authors = session.scalars(sa.select(Author).options(load(Author.books)).order_by(Author.name).limit(5)).unique()
    assert [[book.title for book in author.books] for author in authors] == [["Notes", "Letters"], []]


def test_relationships_filter_and_join(session):
    assert session.scalars(sa.select(Author.name).where(Author.books.any(Book.title.contains("ote")))).all() == ["ada"]
    counts = sa.select(Author.name, sa.func.count(Book.id)).outerjoin(Author.books).group_by(Author.id)
    assert sorted(session.execute(counts)) == [("ada", 2), ("bob", 0)]


def test_a_bulk_insert_gives_each_object_its_own_id(session):
    # The prices have different scales.
    authors = [Author(name=f"author {n}", books=[Book(title="", price=Decimal(n) / 4)]) for n in range(100)]
    session.add_all(authors)
    session.flush()
    names = {author.id: author.name for author in authors}
    session.commit()
    assert dict(session.execute(sa.select(Author.id, Author.name).where(Author.id.in_(names))).all()) == names
    assert authors[99].books[0].price == Decimal("24.75")


def test_an_upsert_updates_and_inserts(session):
    rows = insert(Author).values([{"name": name, "profile": {"new": True}} for name in ("ada", "eve")])
    session.execute(rows.on_conflict_do_update(index_elements=[Author.name], set_={"profile": rows.excluded.profile}))
    session.commit()
    assert session.scalars(sa.select(Author.profile).order_by(Author.name)).all() == [{"new": True}, {}, {"new": True}]


def test_reflection_finds_columns_keys_and_indexes(engine):
    metadata = sa.MetaData()
    metadata.reflect(engine)
    assert sorted(metadata.tables) == ["authors", "books"]
    books = metadata.tables["books"]
    assert [column.type.python_type for column in books.c] == [int, int, str, Decimal, float, bytes]
    assert (str(books.c.price.type), books.c.price.nullable, books.c.title.nullable) == ("NUMERIC(8, 2)", True, False)
    assert books.autoincrement_column is books.c.id
    assert [key.target_fullname for key in books.foreign_keys] == ["authors.id"]
    assert [(index.name, index.columns.keys()) for index in books.indexes] == [("ix_books_author_id", ["author_id"])]
    assert [unique["column_names"] for unique in sa.inspect(engine).get_unique_constraints("authors")] == [["name"]]
