"""Usage: main.py requests|reads|workers|probe"""

import asyncio
import json
import os
import sys

import asyncpg

URL = os.environ["DATABASE_URL"]


async def reads():
    async with asyncpg.create_pool(URL, min_size=2, max_size=4, server_settings={"statement_timeout": "47s"}) as pool:
        queries = (pool.fetchrow("SELECT * FROM items WHERE id = $1", number % 3 + 1) for number in range(12))
        print(await asyncio.gather(*queries))
        async with pool.acquire() as connection:
            await connection.execute("SET statement_timeout = '48s'")
            # An array of a composite type makes asyncpg read the catalog, with `jit` turned off meanwhile.
            print(await connection.fetchval("SELECT array_agg(items ORDER BY id) FROM items"))
            print(await connection.fetchrow("SELECT current_setting('statement_timeout'), current_setting('jit')"))
            async with connection.transaction():
                print([row async for row in connection.cursor("SELECT name FROM items ORDER BY id", prefetch=2)])
        print(await pool.fetchval("SHOW statement_timeout"))


async def requests():
    async with asyncpg.create_pool(URL, min_size=1) as pool, pool.acquire() as connection:
        insert = await connection.prepare("INSERT INTO items (name, code) VALUES ($1, $2) RETURNING id")
        print([await insert.fetchval(f"new {number}", 10 + number) for number in range(8)])
        await connection.executemany("UPDATE items SET code = code + $1 WHERE id = $2", [(100, 1), (200, 2)])
        print(await connection.copy_records_to_table("items", records=[("copied", 30)], columns=["name", "code"]))
        try:
            await insert.fetchval("copied", 0)
        except asyncpg.UniqueViolationError as error:
            print(error.sqlstate)
        try:
            await connection.execute("SELECT pg_sleep(30)", timeout=0.5)
        except TimeoutError:
            print("canceled", await connection.fetchval("SELECT 1"))
    await reads()


async def workers():
    payloads = asyncio.Queue()
    listener = await asyncpg.connect(URL)
    await listener.add_listener("jobs", lambda *event: payloads.put_nowait(event[-1]))
    sender = await asyncpg.connect(URL)
    for number in range(3):
        await sender.execute("SELECT pg_notify('jobs', $1)", f"job {number}")
        print(await payloads.get())
    await sender.close()
    await listener.close()


async def find(url, barrier, code):
    connection = await asyncpg.connect(url)
    try:
        async with connection.transaction():
            await barrier.wait()
            row = await connection.fetchrow("SELECT * FROM items WHERE code = $1", code)
            return {name: value for name, value in row.items() if name != "created"}
    except asyncpg.PostgresError as error:
        return {"error": str(error)}
    finally:
        await connection.close()


async def probe():
    """For each line, run one prepared statement in `count` simultaneous transactions, each on a new connection."""
    for line in sys.stdin:
        url, count, code = json.loads(line)
        barrier = asyncio.Barrier(count)
        print(json.dumps(await asyncio.gather(*(find(url, barrier, code) for _ in range(count)))), flush=True)


if __name__ == "__main__":
    asyncio.run(globals()[sys.argv[1]]())
