"""pika with a thread for each message. The manual promises to await threads that get and use `work`."""

import contextlib
import os
import threading
import time

import pika
import rebalanser
from pika.adapters.blocking_connection import BlockingChannel
from pika.exceptions import ConnectionWrongStateError
from pika.spec import Basic, BasicProperties


def handle(work: rebalanser.Work, channel: BlockingChannel, tag: int, body: bytes) -> None:
    print(f"{work.resource} (token {work.token}): began {body!r}")
    time.sleep(1.5)
    print(f"{work.resource} (token {work.token}): handled {body!r}")
    # If the connection is closed, the next owner gets the message again.
    with contextlib.suppress(ConnectionWrongStateError):
        channel.connection.add_callback_threadsafe(lambda: channel.basic_ack(tag))


def consume(work: rebalanser.Work) -> None:
    def start_thread(channel: BlockingChannel, delivery: Basic.Deliver, _: BasicProperties, body: bytes) -> None:
        threading.Thread(target=handle, args=(work, channel, delivery.delivery_tag, body)).start()

    with pika.BlockingConnection(pika.URLParameters(os.environ["AMQP_URL"])) as connection:
        channel = connection.channel()
        channel.basic_qos(prefetch_count=20)
        channel.queue_declare(work.resource, durable=True)
        channel.basic_consume(work.resource, start_thread)
        while not work.is_stopped:
            connection.process_data_events(time_limit=0.2)


if __name__ == "__main__":
    rebalanser.run(consume)
