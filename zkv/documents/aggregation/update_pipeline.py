"""Compiles an update that is given as a pipeline, whose stages transform one document."""

import functools
from collections.abc import Callable, Iterable
from typing import Any

from zkv.documents.aggregation.stage import Document, check_length, parse_stage
from zkv.documents.aggregation.stages.shaping import TRANSFORMS
from zkv.documents.errors import Code, DocumentError
from zkv.documents.expressions import Variables, compile_expression
from zkv.documents.expressions.evaluation import deferred_errors
from zkv.documents.meter import tick


def compile_transformation(stages: list[Any], names: Iterable[str] = ()) -> Callable[[Document, Variables], Document]:
    """Compile the stages of an update pipeline into one function from a document to its new form.

    `names` are the variables that they may use. A stage that updates do not allow raises DocumentError.
    """
    compile_value = functools.partial(compile_expression, names=frozenset(names))
    check_length(stages)
    transforms = []
    for stage in stages:
        name, spec = parse_stage(stage)
        if name not in TRANSFORMS:
            raise DocumentError(f"{name} is not allowed to be used within an update", Code.InvalidOptions)
        with deferred_errors():  # as in MongoDB, an update without a match evaluates nothing
            transforms.append(TRANSFORMS[name](spec, compile_value))

    def apply(document: Document, variables: Variables) -> Document:
        for transform in transforms:
            tick()
            document = transform(document, variables)
        return document

    return apply
