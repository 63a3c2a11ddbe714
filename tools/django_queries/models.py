"""The models of a site for book reviews. Only relations and the fields of listings have indexes."""

from django.db import models


class Author(models.Model):  # type: ignore[misc]  # Django has no types
    """Writes ten books on average."""

    name = models.CharField(max_length=50, db_index=True)
    country = models.CharField(max_length=2)


class Tag(models.Model):  # type: ignore[misc]  # Django has no types
    """A subject of books."""

    name = models.CharField(max_length=20, db_index=True)


class Book(models.Model):  # type: ignore[misc]  # Django has no types
    """Has two tags, and four reviews on average."""

    title = models.CharField(max_length=100, db_index=True)
    author = models.ForeignKey(Author, models.CASCADE)
    tags = models.ManyToManyField(Tag)
    price = models.IntegerField()
    year = models.IntegerField(db_index=True)


class Review(models.Model):  # type: ignore[misc]  # Django has no types
    """A reader's rating of a book."""

    book = models.ForeignKey(Book, models.CASCADE)
    reader = models.CharField(max_length=20, db_index=True)
    stars = models.IntegerField()
    created = models.DateTimeField(db_index=True)
    text = models.TextField()
