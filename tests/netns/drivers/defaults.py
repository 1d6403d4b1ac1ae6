"""Write and read with a Python driver whose statement cache is off; see applications.py."""

import asyncio
import os
import sys
import threading
import time
from urllib.parse import urlsplit

driver, *uris = sys.argv[1:]
URIS = dict(zip(("write", "read"), uris, strict=True))
SQL = {"write": "INSERT INTO written DEFAULT VALUES RETURNING id", "read": "SELECT count(*) FROM pg_am"}


def with_psycopg(word):
    from psycopg_pool import ConnectionPool

    pool = ConnectionPool(URIS[word], kwargs={"prepare_threshold": None}, open=True)

    def transaction():
        with pool.connection() as connection:
            return connection.execute(SQL[word]).fetchone()[0]

    return transaction


def with_asyncpg(word):
    import asyncpg

    loop = asyncio.new_event_loop()
    pool = loop.run_until_complete(asyncpg.create_pool(URIS[word], loop=loop, statement_cache_size=0))
    return lambda: loop.run_until_complete(pool.fetchval(SQL[word]))


def with_django(word):
    from django import db
    from django.conf import settings
    from django.db.transaction import atomic

    def database(uri):
        part = urlsplit(uri)
        login = {"USER": part.username, "PASSWORD": part.password, "NAME": part.path[1:]}
        return {"ENGINE": "django.db.backends.postgresql", "HOST": part.hostname, "PORT": part.port, **login}

    def request():
        db.close_old_connections()
        with atomic(word), db.connections[word].cursor() as cursor:
            cursor.execute(SQL[word])
            return cursor.fetchone()[0]

    if not settings.configured:
        settings.configure(DATABASES={"default": {}, **{name: database(uri) for name, uri in URIS.items()}})
    return request


def work(word, transaction):
    while True:
        try:
            os.write(1, f"{word} {transaction()}\n".encode())
        except Exception as error:
            os.write(1, f"error {time.strftime('%T')} {word} {error!r}\n".encode())
        time.sleep(0.1)


threads = [threading.Thread(target=work, args=(word, globals()[f"with_{driver}"](word))) for word in URIS]
for thread in threads:
    thread.start()
threads[0].join()
