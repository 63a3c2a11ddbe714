"""Aggregation: pipelines of stages that each turn documents into others."""

from zkv.documents.aggregation.output import Output
from zkv.documents.aggregation.pipeline import Pipeline, compile_pipeline
from zkv.documents.aggregation.stage import Find

__all__ = ["Find", "Output", "Pipeline", "compile_pipeline"]
