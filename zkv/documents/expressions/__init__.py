"""Aggregation expressions, such as `{$add: ["$price", 1]}`.

Each expression is compiled once into a function of a document and its variables. Begin with `compiler`. `evaluation`
has the kinds of operators and the folding of constants, and `let_variables` the variables of a command. Each other
module has a table `OPERATORS` for one subject.
"""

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
