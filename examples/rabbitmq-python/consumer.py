"""Consumes this member's RabbitMQ queues in order, with one connection and a channel per queue."""

import asyncio
import functools
import os

import aio_pika
import rebalanser
from aio_pika.abc import AbstractConnection, AbstractIncomingMessage


async def handle(work: rebalanser.AsyncWork, body: bytes) -> None:
    await asyncio.sleep(0.1)  # Replace this with your own code.
    print(f"{work.resource} (token {work.token}): handled {body!r}")


async def consume(connection: AbstractConnection, work: rebalanser.AsyncWork) -> None:
    inbox: asyncio.Queue[AbstractIncomingMessage] = asyncio.Queue()
    # Closing the channel returns all unacknowledged messages to the queue, for the next owner.
    async with connection.channel() as channel:
        await channel.set_qos(prefetch_count=10)
        queue = await channel.declare_queue(work.resource, durable=True)
        await queue.consume(inbox.put)

        while not work.is_stopped:
            work.report_progress()
            try:
                message = await asyncio.wait_for(inbox.get(), timeout=0.5)
            except asyncio.TimeoutError:
                continue
            await handle(work, message.body)
            await message.ack()


async def main() -> None:
    connection = await aio_pika.connect_robust(os.environ["AMQP_URL"])
    async with connection:
        # `consume` leaves nothing running, so a queue can move without a restart of the others.
        await rebalanser.serve(functools.partial(consume, connection), release_on_return=True)


if __name__ == "__main__":
    asyncio.run(main())
