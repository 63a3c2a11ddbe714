"""What each kind of query asks of a copy: the columns that it needs beside those of its filter, and its answer."""

from collections.abc import Callable, Sequence
from functools import partial

from zkv.documents.aggregation.pipeline import Pipeline
from zkv.documents.aggregation.stage import ParsedStages, parse_stage
from zkv.documents.aggregation.stages.joining import BRANCH
from zkv.documents.aggregation.tallies import Counting, counting_of
from zkv.documents.aggregation.used_paths import pipeline_paths
from zkv.documents.query.used_paths import Paths
from zkv.documents.store.copies import keys
from zkv.documents.store.copies.answers import Answers
from zkv.documents.store.copies.attempts import Ask, by_copy
from zkv.documents.store.copies.question import Declined, Question
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.bson_codec import Document, decode_joined
from zkv.documents.store.layout.exact_bson import TOGETHER_BYTES
from zkv.documents.store.layout.pages import Page
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.reading.query_execution import Matches

Counts = tuple[list[Document], Sequence[Stored]]  # documents that stand for TIMES others, and stored ones


def at_one_moment[T](matches: Matches, ask: Ask[Page], consume: Callable[[], Steps[T]]) -> Steps[T]:
    """Do what `Matches.at_one_moment` does, but let `consume` take the page of a copy if that answers."""

    def use(page: Page) -> "Steps[T]":  # without quotes, each call would build the type
        matches.serve(page)
        return consume()

    return by_copy(matches, ask, use, matches.at_one_moment(consume))


def results(most: int, bytes_max: int, *, decodes: bool = False) -> Ask[Page]:
    """Ask for all results, if they fit into a batch with these limits. `decodes`: the caller will decode them."""

    def answer(answers: Answers) -> Page:
        page = answers.page(most)
        if (size := sum(map(len, page.contents))) > bytes_max:
            raise Declined("its results do not fit into one batch")
        if decodes and size <= TOGETHER_BYTES:  # that is quicker than one at a time
            page.documents = decode_joined(b"".join(page.contents))
        return page

    return lambda _: answer


def count(_: Question) -> Callable[[Answers], int]:
    """Ask for the number of matches."""
    return Answers.count


def distinct(path: str) -> Ask[Page]:
    """Ask for matches that together have all different values at the path."""

    def ask(question: Question) -> Callable[[Answers], Page]:
        question.read(frozenset((path,)))
        return partial(Answers.with_each_key, name=question.need(keys.of_distinct(path)))

    return ask


def documents_of(pipeline: Pipeline) -> Ask[Counts] | str:
    """Ask for the input of a pipeline's stages, or say why a copy does not supply it.

    Stages such as `$first` depend on the order of their input. So they must only count, or the query must be sorted.
    """
    if pipeline.foreign or pipeline.output is not None:
        return "its pipeline joins or writes"
    stages, pushed = pipeline.stages.parsed, pipeline.pushed
    if not (pushed.skip or pushed.limit) and (countings := _countings(stages)):
        return partial(_tally, countings, pipeline_paths(stages))
    if not pushed.sort:
        return "its pipeline neither counts by fields, nor begins with a sort"
    return lambda question: lambda answers: ([], results(limits.PAGE_ROWS, limits.PAGE_BYTES)(question)(answers))


def _countings(stages: ParsedStages) -> dict[str, Counting]:
    """Describe stages that only count: under the name "", or by each branch of a `$facet`. Otherwise return none."""
    if not stages or stages[0][0] != "$facet":
        return {} if (counting := counting_of(stages)) is None else {"": counting}
    found = {}
    for name, branch in stages[0][1].items():
        parsed = list(map(parse_stage, branch))
        if (counting := Counting(()) if parsed and parsed[0][0] == "$count" else counting_of(parsed)) is None:
            return {}
        found[name] = counting
    return found


def _tally(countings: dict[str, Counting], paths: Paths, question: Question) -> Callable[[Answers], Counts]:
    question.read(paths)
    names = [question.need(keys.of_counting(one)) for one in countings.values()]

    def answer(answers: Answers) -> Counts:
        branches = zip(countings, answers.tallied(names), strict=True)
        rows = [{**row, BRANCH: branch} if branch else row for branch, own in branches for row in own]
        return [*rows, *answers.unusual_documents(paths)], ()

    return answer
