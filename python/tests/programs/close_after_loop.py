"""Closes its channel after the loop, so a message that is not a number raises an exception and leaves it open."""

import asyncio
import functools
import os

import aio_pika
import rebalanser
from aio_pika.abc import AbstractConnection, AbstractIncomingMessage


async def consume(connection: AbstractConnection, work: rebalanser.AsyncWork) -> None:
    inbox: asyncio.Queue[AbstractIncomingMessage] = asyncio.Queue()
    channel = await connection.channel()
    await channel.set_qos(prefetch_count=10)
    queue = await channel.declare_queue(work.resource, durable=True)
    await queue.consume(inbox.put)
    while not work.is_stopped:
        work.report_progress()
        try:
            message = await asyncio.wait_for(inbox.get(), timeout=0.2)
        except asyncio.TimeoutError:
            continue
        int(message.body)
        print(f"{work.resource} (token {work.token}): handled {message.body!r}")
        await message.ack()
    await channel.close()


async def main() -> None:
    connection = await aio_pika.connect_robust(os.environ["AMQP_URL"])
    async with connection:
        await rebalanser.serve(functools.partial(consume, connection))


if __name__ == "__main__":
    asyncio.run(main())
