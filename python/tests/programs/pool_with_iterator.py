"""aio-pika's `Pool` is created before `serve`, but connects in the first resource that uses it."""

import asyncio
import contextlib
import functools
import os

import aio_pika
import rebalanser
from aio_pika.abc import AbstractChannel, AbstractConnection, AbstractQueue
from aio_pika.pool import Pool


async def open_channel(connections: Pool[AbstractConnection]) -> AbstractChannel:
    async with connections.acquire() as connection:
        return await connection.channel()


async def read_until_idle(queue: AbstractQueue, work: rebalanser.AsyncWork) -> None:
    async with queue.iterator(timeout=2) as messages:
        async for message in messages:
            async with message.process():
                await asyncio.sleep(0.1)
                print(f"{work.resource} (token {work.token}): handled {message.body!r}")
            if work.is_stopped:
                return


async def consume(channels: Pool[AbstractChannel], work: rebalanser.AsyncWork) -> None:
    async with channels.acquire() as channel:
        await channel.set_qos(prefetch_count=10)
        queue = await channel.declare_queue(work.resource, durable=True)
        while not work.is_stopped:
            with contextlib.suppress(asyncio.TimeoutError):
                await read_until_idle(queue, work)


async def main() -> None:
    connections: Pool[AbstractConnection] = Pool(aio_pika.connect_robust, os.environ["AMQP_URL"], max_size=2)
    channels: Pool[AbstractChannel] = Pool(open_channel, connections, max_size=10)
    async with connections, channels:
        await rebalanser.serve(functools.partial(consume, channels))


if __name__ == "__main__":
    asyncio.run(main())
