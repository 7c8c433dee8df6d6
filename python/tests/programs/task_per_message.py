"""aio-pika starts a task for each message. The manual promises to await them, because they use `work`."""

import asyncio
import functools
import os

import aio_pika
import rebalanser
from aio_pika.abc import AbstractChannel, AbstractConnection, AbstractIncomingMessage


async def handle(work: rebalanser.AsyncWork, message: AbstractIncomingMessage) -> None:
    # This discards the message if the task is cancelled.
    async with message.process():
        print(f"{work.resource} (token {work.token}): began {message.body!r}")
        await asyncio.sleep(1.5)
        print(f"{work.resource} (token {work.token}): handled {message.body!r}")


async def subscribe(channel: AbstractChannel, work: rebalanser.AsyncWork) -> None:
    await channel.set_qos(prefetch_count=20)
    queue = await channel.declare_queue(work.resource, durable=True)
    tag = await queue.consume(functools.partial(handle, work))
    await work.wait()
    await queue.cancel(tag)


async def consume(connection: AbstractConnection, work: rebalanser.AsyncWork) -> None:
    # The channel stays open, because the remaining tasks need it to acknowledge their messages.
    channel = await connection.channel()
    await subscribe(channel, work)


async def main() -> None:
    connection = await aio_pika.connect_robust(os.environ["AMQP_URL"])
    async with connection:
        await rebalanser.serve(functools.partial(consume, connection))


if __name__ == "__main__":
    asyncio.run(main())
