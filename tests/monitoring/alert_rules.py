"""The shipped alerting rules of Prometheus."""

from pathlib import Path

ROOT = Path(__file__).parents[2]
RULES = (ROOT / "zkv/monitoring/alerts.yml").read_text()
