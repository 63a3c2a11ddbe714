"""`zkv alerts`: print the alert rules for Prometheus."""

from importlib.resources import files


def alerts() -> None:
    """Print the alert rules for Prometheus.

    Name the file in `rule_files`, and begin the name of the scrape job with zkv.

    Example: zkv alerts > zkv-alerts.yml
    """
    print(files("zkv.monitoring").joinpath("alerts.yml").read_text(), end="")
