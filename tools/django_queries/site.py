"""The data and the queries of the site. Django must be set up before this module is imported."""

from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from random import Random
from typing import Any

from bson import ObjectId
from django.db import connections
from django.db.models import Avg, Count, Exists, OuterRef, Q, Subquery

from tools.django_queries.models import Author, Book, Review, Tag

_COUNTRIES = ("US", "GB", "DE", "FR", "ES", "IT", "JP", "BR", "IN", "SE")
_TAGS = 50
_PAGE = 20


def _key(number: int) -> ObjectId:
    return ObjectId(number.to_bytes(12))


def fill(database: str, books: int) -> None:
    """Create the collections and indexes as a migration does, and insert this many books with their relations."""
    with connections[database].schema_editor() as editor:
        for model in (Author, Tag, Book, Review):
            editor.create_model(model)
    source, start = Random(1), datetime(2024, 1, 1, tzinfo=UTC)
    draw, authors = source.randrange, books // 10
    tagged = [(book, tag) for book in range(books) for tag in source.sample(range(_TAGS), 2)]
    for rows in (
        [Author(_key(n), f"author{n}", source.choice(_COUNTRIES)) for n in range(authors)],
        [Tag(_key(n), f"tag{n}") for n in range(_TAGS)],
        [Book(_key(n), f"title{n}", _key(draw(authors)), draw(5, 60), draw(1990, 2025)) for n in range(books)],
        [Book.tags.through(_key(n), _key(book), _key(tag)) for n, (book, tag) in enumerate(tagged)],
        [
            Review(
                _key(n),
                _key(draw(books)),
                f"reader{draw(books // 2)}",
                draw(1, 6),
                start + timedelta(hours=n),
                "x" * 200,
            )
            for n in range(4 * books)
        ],
    ):
        type(rows[0]).objects.using(database).bulk_create(rows, batch_size=1_000)


def _page(rows: Any, *fields: str) -> list[Any]:
    return list(rows.values_list(*fields)[:_PAGE])


def queries(database: str) -> dict[str, Callable[[], object]]:
    """Return the queries by their names. Each result has a defined order."""
    authors, books, reviews = (model.objects.using(database) for model in (Author, Book, Review))
    by_name, by_title, newest = authors.order_by("name"), books.order_by("title"), reviews.order_by("-created")
    its_reviews = reviews.filter(book=OuterRef("pk"))
    last_stars = Subquery(its_reviews.order_by("-created").values("stars")[:1])
    review_count = Subquery(its_reviews.values("book").annotate(n=Count("pk")).values("n"))
    reviewed = reviews.filter(reader="reader7").values("book")
    return {
        "page of books with their authors": lambda: [
            one.author.name for one in by_title.select_related("author")[:_PAGE]
        ],
        "newest reviews with book and author": lambda: [
            one.book.author.name for one in newest.select_related("book__author")[:_PAGE]
        ],
        "tags of a book": lambda: _page(books.get(pk=_key(7)).tags.order_by("name"), "name"),
        "books by an author's name": lambda: _page(by_title.filter(author__name="author7"), "title"),
        "reviews of an author's books": lambda: _page(newest.filter(book__author=_key(7)), "pk"),
        "books with a tag": lambda: _page(by_title.filter(tags__name="tag7"), "title"),
        "count of books from a country": lambda: books.filter(author__country="DE").count(),
        "search in title or author": lambda: _page(
            by_title.filter(Q(title__icontains="e77") | Q(author__name__icontains="r77")), "title"
        ),
        "distinct authors of a year": lambda: _page(by_name.filter(book__year=2020).distinct(), "name"),
        "count of books with five stars, Exists": lambda: books.filter(Exists(its_reviews.filter(stars=5))).count(),
        "books without reviews, ~Exists": lambda: _page(by_title.filter(~Exists(its_reviews)), "title"),
        "page of books marked as reviewed, Exists": lambda: _page(
            by_title.annotate(mine=Exists(its_reviews.filter(reader="reader7"))), "title", "mine"
        ),
        "count of books without reviews, isnull": lambda: books.filter(review__isnull=True).count(),
        "count of authors, exclude by a book": lambda: authors.exclude(book__price=7).count(),
        "books of a year, exclude by a review": lambda: _page(
            by_title.filter(year=2020).exclude(review__stars=1), "title"
        ),
        "page of books with the last rating, Subquery": lambda: _page(
            by_title.annotate(last=last_stars), "title", "last"
        ),
        "most reviewed of a year, Subquery": lambda: _page(
            books.filter(year=2020).annotate(n=review_count).order_by("-n", "title"), "title", "n"
        ),
        "books of a reader, in a subquery": lambda: _page(by_title.filter(pk__in=reviewed), "title"),
        "authors with the most books": lambda: _page(
            authors.annotate(n=Count("book")).order_by("-n", "name"), "name", "n"
        ),
        "mean ratings of an author's books": lambda: _page(
            by_title.filter(author=_key(7)).annotate(mean=Avg("review__stars")), "title", "mean"
        ),
    }
