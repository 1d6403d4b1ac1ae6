"""Usage: main.py psycopg_pool|sqlalchemy|asyncpg. See workload.py for the operations and the output."""

import asyncio
import os
import sys
from itertools import count

import asyncpg
import psycopg_pool
import sqlalchemy

URL = os.environ["DATABASE_URL"]
PAUSES_S = [int(pause) / 1000 for pause in os.environ["PAUSES_MS"].split()]
PSYCOPG_OPTIONS = {"prepare_threshold": None} if "UNPINNED" in os.environ else {}
ASYNCPG_OPTIONS = {"statement_cache_size": 0} if "UNPINNED" in os.environ else {}
OPERATIONS = (["READ"], ["WRITE"], ["WRITE", "READ"])


async def with_psycopg_pool():
    def operate(statements, key, answers):
        with pool.connection() as connection:
            for statement in statements:
                answers += connection.execute(statement, [key]).fetchone()[:1]

    with psycopg_pool.ConnectionPool(URL, kwargs=PSYCOPG_OPTIONS) as pool:
        await run_clients(lambda *arguments: asyncio.to_thread(operate, *arguments))


async def with_sqlalchemy():
    def operate(statements, key, answers):
        with engine.begin() as connection:
            for statement in statements:
                answers += connection.execute(sqlalchemy.text(statement), {"key": key}).one()[:1]

    engine = sqlalchemy.create_engine(URL, connect_args=PSYCOPG_OPTIONS)
    await run_clients(lambda *arguments: asyncio.to_thread(operate, *arguments))


async def with_asyncpg():
    async def operate(statements, key, answers):
        if len(statements) == 1:
            answers.append(await pool.fetchval(*statements, key))
            return
        async with pool.acquire() as connection, connection.transaction():
            for statement in statements:
                answers.append(await connection.fetchval(statement, key))

    async with asyncpg.create_pool(URL, **ASYNCPG_OPTIONS) as pool:
        await run_clients(operate)


async def run_clients(operate):
    async def work(client, pause_s):
        for number in count():
            statements = [os.environ[name].replace("{client}", str(client)) for name in OPERATIONS[number % 3]]
            answers, problem = [], ""
            try:
                await operate(statements, str(number), answers)
            except Exception as error:
                problem = " ".join(f"{type(error).__name__}: {error}".split())[:600]
            print(client, number, " ".join(answers), problem, sep="\t", flush=True)
            await asyncio.sleep(pause_s)
            if over.is_set():
                return

    over = asyncio.Event()
    asyncio.get_running_loop().add_reader(sys.stdin, over.set)
    await asyncio.gather(*(work(*each) for each in enumerate(PAUSES_S)))


if __name__ == "__main__":
    asyncio.run(globals()[f"with_{sys.argv[1]}"]())
