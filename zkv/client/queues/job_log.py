"""The loggers of jobs. Their lines can quote the values of jobs, so they escape control characters."""

import logging
import traceback

from zkv.core.control_characters import escaped


def job_logger(name: str) -> logging.Logger:
    """Return the logger with this name. It escapes its lines and tracebacks for all handlers."""
    logger = logging.getLogger(name)
    logger.addFilter(_escape)
    return logger


def _escape(record: logging.LogRecord) -> bool:
    line = record.getMessage()
    if (harmless := escaped(line)) != line:
        record.msg, record.args = harmless, ()
    if record.exc_info:
        record.exc_text = escaped("".join(traceback.format_exception(*record.exc_info)).rstrip())
    return True
