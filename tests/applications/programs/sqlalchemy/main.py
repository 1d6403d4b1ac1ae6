"""Usage: main.py requests|reads|migrations"""

import os
import sys
from datetime import datetime
from pathlib import Path

from sqlalchemy import FetchedValue, create_engine, select, text
from sqlalchemy.exc import IntegrityError
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

engine = create_engine(os.environ["DATABASE_URL"].replace("postgresql:", "postgresql+psycopg:"), pool_pre_ping=True)


class Base(DeclarativeBase):
    pass


class Item(Base):
    __tablename__ = "items"
    id: Mapped[int] = mapped_column(primary_key=True)
    name: Mapped[str]
    code: Mapped[int]
    created: Mapped[datetime] = mapped_column(server_default=FetchedValue())


def reads():
    with Session(engine) as session:
        session.execute(text("SET TIME ZONE 'Asia/Tokyo'"))
        for number in range(9):  # psycopg prepares a statement after five uses
            session.commit()
            print(session.get(Item, number % 3 + 1).created.isoformat())
        streamed = session.scalars(select(Item).order_by(Item.id).execution_options(yield_per=2))
        print([(item.id, item.name, item.code) for item in streamed])


def requests():
    for number in range(8):
        with Session(engine) as session, session.begin():
            session.add(Item(name=f"new {number}", code=10 + number))
    with Session(engine.execution_options(isolation_level="SERIALIZABLE")) as session, session.begin():
        print(session.scalar(text("SHOW transaction_isolation")))
        session.get(Item, 1, with_for_update=True).code += 100
        try:
            with session.begin_nested():
                session.add(Item(name="new 1", code=0))
        except IntegrityError as error:
            print(error.orig.sqlstate)
    reads()


def migrations():
    from alembic import command
    from alembic.config import Config

    config = Config(attributes={"engine": engine})
    config.set_main_option("script_location", str(Path(__file__).parent))
    command.upgrade(config, "head")
    command.downgrade(config, "-1")
    command.upgrade(config, "head")
    with engine.connect() as connection:
        print(connection.execute(text("SELECT * FROM alembic_version, orders")).all())


if __name__ == "__main__":
    globals()[sys.argv[1]]()
