"""One APScheduler runs a coroutine for each queue. It wraps that in a coroutine of its own, which hides `work`."""

import asyncio
import functools
import os
from collections.abc import Callable

import aio_pika
import rebalanser
from aio_pika.abc import AbstractConnection
from apscheduler.schedulers.asyncio import AsyncIOScheduler


async def poll(connection: AbstractConnection, work: rebalanser.AsyncWork) -> None:
    # A stop often comes before this run has used `work`.
    await asyncio.sleep(1.5)
    async with connection.channel() as channel:
        queue = await channel.declare_queue(work.resource, durable=True)
        while message := await queue.get(fail=False):
            print(f"{work.resource} (token {work.token}): handled {message.body!r}")
            await message.ack()


async def consume(scheduler: AsyncIOScheduler, function: Callable[..., object], work: rebalanser.AsyncWork) -> None:
    job = scheduler.add_job(function, "interval", seconds=2, args=[work])
    print(f"{work.resource} (token {work.token}): scheduled")
    try:
        await work.wait()
    finally:
        job.remove()


async def main() -> None:
    connection = await aio_pika.connect_robust(os.environ["AMQP_URL"])
    async with connection:
        scheduler = AsyncIOScheduler()
        scheduler.start()
        await rebalanser.serve(functools.partial(consume, scheduler, functools.partial(poll, connection)))


if __name__ == "__main__":
    asyncio.run(main())
