"""Django with MongoDB's backend, which translates the ORM's joins, subqueries and functions into aggregation pipelines."""

import sys
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from typing import Any

import django
from django.conf import settings
from django.db import IntegrityError, connection, models
from django.db.models import Avg, Case, Count, Exists, F, Max, OuterRef, Q, Subquery, Sum, Value, When, functions
from django_mongodb_backend import transaction
from django_mongodb_backend.fields import ArrayField, EmbeddedModelField

settings.configure(
    DATABASES={"default": {"ENGINE": "django_mongodb_backend", "HOST": sys.argv[1], "NAME": sys.argv[1].rsplit("/", 1)[1]}},
    DEFAULT_AUTO_FIELD="django_mongodb_backend.fields.ObjectIdAutoField",
    INSTALLED_APPS=["__main__"],
    TIME_ZONE="Europe/Berlin",
)
django.setup()

# A module that defines models cannot be imported before the setup.
from django_mongodb_backend.models import EmbeddedModel  # noqa: E402


class Address(EmbeddedModel):
    city = models.CharField(max_length=50, db_index=True)


class Author(models.Model):
    name = models.CharField(max_length=50, unique=True)
    address = EmbeddedModelField(Address, null=True)


class Book(models.Model):
    title = models.CharField(max_length=50)
    author = models.ForeignKey(Author, models.CASCADE, related_name="books")
    price = models.DecimalField(max_digits=6, decimal_places=2)
    published = models.DateTimeField()
    tags = ArrayField(models.CharField(max_length=20), default=list)
    details = models.JSONField(default=dict)

    class Meta:
        constraints = [models.UniqueConstraint(fields=["author", "title"], name="one_title")]
        indexes = [models.Index(fields=["-published"], condition=Q(title__gt="A"), name="recent")]


def show(label: str, rows: Any, *fields: Any) -> None:
    print(label, list(rows.values_list(*fields)))


def query() -> None:
    books, authors = Book.objects.order_by("title"), Author.objects.order_by("name")
    show("join", books.filter(author__address__city__iexact="LONDON").exclude(title__endswith="s"), "title", "author__name")
    show("group", authors.annotate(count=Count("books"), total=Sum("books__price")), "name", "count", "total")
    show("having", authors.annotate(count=Count("books")).filter(count__gt=1), "name")
    own = Book.objects.filter(author=OuterRef("pk"))
    show("subquery", authors.annotate(last=Subquery(own.order_by("-published").values("title")[:1])), "name", "last")
    show("not exists", authors.filter(~Exists(own)), "name")
    show("in", authors.filter(pk__in=Book.objects.filter(price__lt=10).values("author")), "name")
    show("arrays", books.filter(Q(tags__overlap=["math"]) | Q(tags__len=0)), "title", "tags__0")
    show("json", books.filter(details__has_key="pages", details__pages__gte=100), "title", "details__pages")
    show("dates", books, functions.ExtractIsoWeekDay("published"), functions.TruncMonth("published"), "published__year")
    show("date arithmetic", books.filter(published__lt=F("published") + timedelta(days=1), published__hour=0), "title")
    text = functions.Concat(functions.Upper(functions.Left("title", 3)), Value("-"), functions.Replace("title", Value("e")))
    show("functions", books, text, functions.Length("title"), functions.Round(F("price") * 3, 1))
    show("case", books, Case(When(price__gt=10, then=Value("dear")), default=Value("cheap")))
    print("aggregate", books.aggregate(Avg("price"), Max("published"), authors=Count("author", distinct=True)))
    print("union", sorted(books.order_by().values_list("title").union(authors.order_by().values_list("name"))))


def main() -> None:
    with connection.schema_editor() as editor:
        editor.create_model(Author)
        editor.create_model(Book)
    ada = Author.objects.create(name="Ada", address=Address(city="London"))
    emmy = Author.objects.create(name="Emmy", address=Address(city="Erlangen"))
    Author.objects.create(name="Kurt")
    for title, author, price, year, tags, details in [
        ("Notes", ada, "12.50", 1999, ["math", "engines"], {"pages": 66}),
        ("Flyology", ada, "7.25", 2010, [], {}),
        ("Ideale", emmy, "30.00", 2021, ["algebra"], {"pages": 120}),
    ]:
        published = datetime(year, 12, 31, 23, 30, tzinfo=UTC)
        Book.objects.create(title=title, author=author, price=Decimal(price), published=published, tags=tags, details=details)
    query()
    try:
        with transaction.atomic():
            Book.objects.update(price=0)
            Author.objects.create(name="Ada")
    except IntegrityError:
        print("rolled back")
    print("updated", Book.objects.filter(author=ada).update(price=F("price") + 1), "deleted", emmy.delete())
    stock = models.IntegerField(default=5, db_index=True)
    stock.contribute_to_class(Book, "stock")
    with connection.schema_editor() as editor:
        editor.add_field(Book, stock)
    show("after adding a field", Book.objects.order_by("title"), "title", "price", "stock")


if __name__ == "__main__":
    main()
