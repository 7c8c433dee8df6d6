"""The part of the RabbitMQ example's tests that needs no broker. `consumers.py` runs the example."""

from conftest import ROOT


def test_the_manual_shows_the_file_that_is_tested() -> None:
    source = (ROOT / "examples/rabbitmq-python/consumer.py").read_text()
    assert f"```python\n{source}```" in (ROOT / "docs/rebalanser/rabbitmq.md").read_text()
