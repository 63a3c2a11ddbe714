"""Expressions: each is compiled once into a function of a document and variables."""

from zkv.documents.expressions.compiler import compile_expression
from zkv.documents.expressions.evaluation import RANDOM, Evaluate, Variables, is_true, variables_of
from zkv.documents.expressions.let_variables import define_variables

__all__ = [
    "RANDOM",
    "Evaluate",
    "Variables",
    "compile_expression",
    "define_variables",
    "is_true",
    "variables_of",
]
