"""Produce p99 against throughput, and its chart."""

import argparse
import math
import statistics
from collections.abc import Mapping, Sequence
from typing import Any

from batches import DEFAULT_BATCHES, warm_up
from kafka import Kafka
from machine import Machine, Served

BROKER, KAFKA = "this broker", "Apache Kafka"
# Records per second. Every turn offers the same rates, so that each point has a median.
RATES = [1000 * rate for rate in (5, 25, 50, 75, 100, 125, 150, 200, 250, 300, 400, 500, 700, 1000)]
# The step that is not sustained must still write all its records, or bench fails.
STEP = ["--duration", "3s", "--warmup", "1s", "--drain", "120s"]

WIDTH, HEIGHT = 640, 340
LEFT, RIGHT, TOP, BOTTOM = 64, 616, 64, 292
# The chart has no background. These colors have a contrast of at least 3:1 on white and on black.
GRAY = "#768390"
STYLES = {BROKER: ("#2f81f7", "none"), KAFKA: ("#d9730d", "6 4")}

# Records per second, and p99 in milliseconds.
Point = tuple[int, float]


def p99_name(server: str, rate: int) -> str:
    return f"curve, {server}: p99 at {rate:,}/s"


def limit_name(server: str) -> str:
    return f"curve, {server}: highest sustained step"


def measure(served: Served, figures: Any, server: str) -> None:
    """Raises the offered rate until it is no longer sustained."""
    highest = 0
    for rate in RATES:
        result = served.bench("produce", "--rate", str(rate), *DEFAULT_BATCHES, *STEP)
        if not result["sustained"]:
            break
        figures.add(p99_name(server, rate), result["latency"]["p99_ns"] / 1e6, "ms")
        highest = rate
    figures.add(limit_name(server), highest / 1e3, "k/s")


def curve(machine: Machine, figures: Any, options: argparse.Namespace) -> None:
    """Produce p99 at increasing rates of 1 KiB records in 16 KiB batches, with default settings; --svg draws it. Includes Apache Kafka with --kafka-jars."""
    with machine.broker() as broker:
        # Creates the topic and the first file of each partition.
        broker.bench("produce", "--rate", str(RATES[1]), *DEFAULT_BATCHES, *STEP)
        measure(broker, figures, BROKER)
    if options.kafka_jars:
        with Kafka(machine, options.kafka_jars) as kafka:
            warm_up([kafka])
            measure(kafka, figures, KAFKA)


def medians(values: Mapping[str, Sequence[float]], server: str) -> list[Point]:
    """A turn that did not sustain a rate counts as infinitely slow, so the curve ends at the last rate that most turns sustained."""
    turns = len(values.get(limit_name(server), []))
    points = []
    for rate in RATES if turns else []:
        # An interrupted turn has values but no limit.
        p99s = [*values.get(p99_name(server, rate), []), *[math.inf] * turns][:turns]
        if math.isfinite(p99 := statistics.median(p99s)):
            points.append((rate, p99))
    return points


def rate_ticks(highest: int) -> range:
    """From 0 to at least `highest`, in at most eight round steps."""
    step = next(step for power in range(3, 9) for factor in (1, 2, 5) if 8 * (step := factor * 10**power) >= highest)
    return range(0, highest + step, step)


def latency_ticks(lowest: float, highest: float) -> list[float]:
    """Steps of 1, 2 and 5 around the values, or powers of ten if those would be too many."""
    factors = (1, 2, 5) if highest / lowest < 200 else (1,)
    ticks = [factor * 10.0**power for power in range(-4, 8) for factor in factors]
    first, last = max(tick for tick in ticks if tick < lowest), min(tick for tick in ticks if tick > highest)
    return [tick for tick in ticks if first <= tick <= last]


def text(x: float, y: float, content: str, attributes: str = "") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" {attributes}>{content}</text>'


def chart(curves: Mapping[str, Sequence[Point]]) -> str:
    rates, p99s = zip(*(point for points in curves.values() for point in points), strict=True)
    columns, rows = rate_ticks(max(rates)), latency_ticks(min(p99s), max(p99s))

    def x(rate: int) -> float:
        return LEFT + (RIGHT - LEFT) * rate / columns[-1]

    def y(p99: float) -> float:
        return BOTTOM - (BOTTOM - TOP) * math.log(p99 / rows[0]) / math.log(rows[-1] / rows[0])

    title, centered = "Produce latency (p99) against throughput", 'text-anchor="middle"'
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{HEIGHT}" viewBox="0 0 {WIDTH} {HEIGHT}" role="img"',
        f' font-family="system-ui, sans-serif" font-size="12" fill="{GRAY}">',
        f"<title>{title}</title>",
        text(LEFT, 20, title, 'font-size="15" font-weight="600"'),
        text((LEFT + RIGHT) / 2, HEIGHT - 8, "records of 1 KiB per second; each line ends at the highest rate that was sustained", centered),
        *(text(x(rate), BOTTOM + 18, f"{rate // 1000:,}k" if rate else "0", centered) for rate in columns),
    ]
    for p99 in rows:
        parts.append(f'<path d="M{LEFT} {y(p99):.1f}H{RIGHT}" stroke="{GRAY}" stroke-opacity="0.3"/>')
        parts.append(text(LEFT - 8, y(p99) + 4, f"{p99:g} ms" if p99 < 1000 else f"{p99 / 1000:g} s", 'text-anchor="end"'))
    for position, (server, points) in enumerate(curves.items()):
        color, dashes = STYLES[server]
        stroke, legend_x = f'fill="none" stroke="{color}" stroke-width="2" stroke-dasharray="{dashes}"', LEFT + 130 * position
        line = " ".join(f"{x(rate):.1f},{y(p99):.1f}" for rate, p99 in points)
        parts.append(f'<polyline points="{line}" {stroke}/>')
        parts.extend(f'<circle cx="{x(rate):.1f}" cy="{y(p99):.1f}" r="3" fill="{color}"/>' for rate, p99 in points)
        parts.append(f'<path d="M{legend_x} 40h26" {stroke}/>')
        parts.append(text(legend_x + 32, 44, server, f'fill="{color}" font-weight="600"'))
    return "\n".join([*parts, "</svg>", ""])


def write_svg(values: Mapping[str, Sequence[float]], path: str) -> None:
    """Draws the medians of the section's values."""
    curves = {server: points for server in STYLES if (points := medians(values, server))}
    if not curves:
        raise RuntimeError(f"cannot draw {path}: no rate was sustained")
    with open(path, "w") as file:
        file.write(chart(curves))
