"""One APScheduler runs a plain function for each queue, in the event loop's executor."""

import asyncio
import functools
import os
import sys
import time

import pika
import rebalanser
from apscheduler.schedulers.asyncio import AsyncIOScheduler
from scheduled_coroutine import consume


def poll(work: rebalanser.AsyncWork) -> None:
    # A stop often comes before this run has used `work`.
    time.sleep(1.5)
    with pika.BlockingConnection(pika.URLParameters(os.environ["AMQP_URL"])) as connection:
        channel = connection.channel()
        while True:
            method, _, body = channel.basic_get(work.resource)
            if method is None:
                return
            sys.stdout.write(f"{work.resource} (token {work.token}): handled {body!r}\n")
            channel.basic_ack(method.delivery_tag)


async def main() -> None:
    scheduler = AsyncIOScheduler()
    scheduler.start()
    await rebalanser.serve(functools.partial(consume, scheduler, poll))


if __name__ == "__main__":
    asyncio.run(main())
