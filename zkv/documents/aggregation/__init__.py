"""Aggregation: pipelines of stages, each of which transforms a stream of documents.

Begin with `pipeline`, which compiles the stages. `reordering` moves conditions, sorts and limits to the front, where
`pushdown` replaces them by a query, so that the store can use indexes. `stage` defines how a stage runs, and `stages/`
has the implementations. They share `accumulators` for groups, `lookups` and `joins` for other collections, `shape` for
projections and `windows`. `output` describes `$out` and `$merge`.
"""

from zkv.documents.aggregation.output import Output
from zkv.documents.aggregation.pipeline import Pipeline, compile_pipeline
from zkv.documents.aggregation.stage import Find

__all__ = ["Find", "Output", "Pipeline", "compile_pipeline"]
