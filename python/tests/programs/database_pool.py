"""Stores messages through a psycopg pool. The first resource opens the pool, and thereby starts its tasks."""

import asyncio
import os

import aio_pika
import rebalanser
from psycopg_pool import AsyncConnectionPool

# The pool's tasks replace old connections. With the default lifetime, a test would need an hour to depend on them.
pool = AsyncConnectionPool(os.environ["DATABASE_URL"], min_size=1, max_size=2, max_lifetime=2, open=False)


async def consume(work: rebalanser.AsyncWork) -> None:
    await pool.open()
    broker = await aio_pika.connect(os.environ["AMQP_URL"])
    async with broker:
        channel = await broker.channel()
        queue = await channel.declare_queue(work.resource, durable=True)
        while not work.is_stopped:
            message = await queue.get(fail=False)
            if message is None:
                await work.wait(0.3)
                continue
            async with message.process(), pool.connection() as database:
                await database.execute("INSERT INTO messages VALUES (%s, %s)", [work.resource, message.body])
            print(f"{work.resource} (token {work.token}): handled {message.body!r}")


async def main() -> None:
    try:
        await rebalanser.serve(consume)
    finally:
        await pool.close()


if __name__ == "__main__":
    asyncio.run(main())
