"""MongoEngine: references with delete rules, embedded documents, sequences, GridFS files, text search and aggregation."""

import sys
from typing import Any

import mongoengine as odm


class Author(odm.Document):
    number = odm.SequenceField(primary_key=True)
    name = odm.StringField(unique=True)
    portrait = odm.FileField()


class Comment(odm.EmbeddedDocument):
    by = odm.StringField()
    votes = odm.IntField(default=0)


class Post(odm.Document):
    title = odm.StringField()
    author = odm.ReferenceField(Author, reverse_delete_rule=odm.CASCADE, dbref=True)
    tags = odm.ListField(odm.StringField())
    comments = odm.EmbeddedDocumentListField(Comment)
    meta = {"allow_inheritance": True, "ordering": ["title"], "indexes": [{"fields": ["$title"], "cls": False}, ("tags", "-title")]}


class Trip(Post):
    place = odm.PointField()


def show(label: str, posts: Any) -> None:
    print(label, [(post.title, post.author.name, post.tags, [it.votes for it in post.comments]) for post in posts])


def main() -> None:
    odm.connect(host=sys.argv[1], uuidRepresentation="standard")
    ada, bob = Author(name="Ada").save(), Author(name="Bob").save()
    try:
        Author(name="Ada").save()
    except odm.NotUniqueError:
        print("duplicate rejected; numbers", ada.number, bob.number, Author(name="Cy").save().number)
    ada.portrait.put(bytes(range(256)) * 4096, content_type="image/png")
    portrait = ada.save().reload().portrait
    print("file", portrait.length, portrait.content_type, sum(portrait.read()))

    Post(title="Engines and more engines", author=ada, tags=["math"], comments=[Comment(by="Bob"), Comment(by="Cy")]).save()
    Post(title="Notes", author=bob, tags=["math", "misc"]).save()
    Trip(title="By steam engine to Bath", author=bob, tags=["travel"], place=[-2.36, 51.38]).save()
    print("updated", Post.objects(comments__by="Cy").update(inc__comments__S__votes=2, push__tags__0=["hot"]))
    print("modified", Post.objects(title="Notes").modify(new=True, pull__tags="misc").tags)
    show("either", Post.objects(odm.Q(tags__all=["hot", "math"]) | odm.Q(title__icontains="BATH")))
    show("by reference", Post.objects(author=bob, tags__size=1)[1:])
    show("near", Trip.objects(place__near=[-2.6, 51.45], place__max_distance=50_000))
    print("text", [(it.title, it.get_text_score()) for it in Post.objects.search_text("engine").order_by("$text_score")])
    print("tags", sorted(Post.objects.distinct("tags")), "commenters", sorted(Post.objects.distinct("comments.by")))
    print("aggregate", list(Post.objects.aggregate([{"$unwind": "$tags"}, {"$sortByCount": "$tags"}, {"$limit": 1}])))
    print("indexes to change", Post.compare_indexes())
    bob.delete()
    show("after the cascade", Post.objects)


if __name__ == "__main__":
    main()
