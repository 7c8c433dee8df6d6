"""A task for each message, on channels from aio-pika's `Pool`. A later resource reuses an earlier one's channel."""

import asyncio
import functools
import os

import aio_pika
import rebalanser
from aio_pika.abc import AbstractChannel, AbstractConnection
from aio_pika.pool import Pool
from task_per_message import subscribe


async def open_channel(connections: Pool[AbstractConnection]) -> AbstractChannel:
    async with connections.acquire() as connection:
        return await connection.channel()


async def consume(channels: Pool[AbstractChannel], work: rebalanser.AsyncWork) -> None:
    async with channels.acquire() as channel:
        await subscribe(channel, work)


async def main() -> None:
    connections: Pool[AbstractConnection] = Pool(aio_pika.connect_robust, os.environ["AMQP_URL"], max_size=2)
    channels: Pool[AbstractChannel] = Pool(open_channel, connections, max_size=10)
    async with connections, channels:
        await rebalanser.serve(functools.partial(consume, channels))


if __name__ == "__main__":
    asyncio.run(main())
