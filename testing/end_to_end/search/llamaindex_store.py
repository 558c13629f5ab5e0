"""LlamaIndex's vector store in its default, text and hybrid query modes."""

from failover import LIMIT, OVERSAMPLING
from harness import WAIT_SECONDS_MAX
from llama_index.core.schema import NodeRelationship, RelatedNodeInfo, TextNode
from llama_index.core.vector_stores.types import MetadataFilter, MetadataFilters, VectorStoreQuery, VectorStoreQueryMode
from llama_index.vector_stores.mongodb import MongoDBAtlasVectorSearch
from model import DIMENSIONS, Filter, Model, Note, embed
from pymongo import AsyncMongoClient, MongoClient

# The weight of the vector ranking in a hybrid query. Unequal weights tell the two rankings apart.
_ALPHA = 0.7
_OLD = MetadataFilter(key="year", operator="<", value=2012)
_INDOORS = MetadataFilter(key="topic", operator="in", value=["kitchen", "workshop"])
_GARDEN = MetadataFilter(key="topic", value="garden")
_FILTERS: list[tuple[MetadataFilters | None, Filter]] = [
    (None, lambda note: True),
    (MetadataFilters(filters=[_OLD, _INDOORS]), lambda note: note.year < 2012 and note.topic != "garden"),
    (MetadataFilters(filters=[_OLD, _GARDEN], condition="or"), lambda note: note.year < 2012 or note.topic == "garden"),
]


def _node(note: Note) -> TextNode:
    # The store deletes nodes by the id of their source document.
    source = {NodeRelationship.SOURCE: RelatedNodeInfo(node_id=note.id)}
    return TextNode(id_=note.id, text=note.text, embedding=embed(note.text), metadata=note.metadata, relationships=source)


class LlamaIndex:
    def __init__(self, uri: str) -> None:
        # The store requires an asynchronous client, which never connects here.
        self._store = MongoDBAtlasVectorSearch(
            MongoClient(uri), AsyncMongoClient(uri), "llamaindex", "notes", oversampling_factor=OVERSAMPLING
        )

    def create_indexes(self) -> None:
        filters = ["metadata.topic", "metadata.year"]
        self._store.create_vector_search_index(DIMENSIONS, "embedding", "cosine", filters, wait_until_complete=WAIT_SECONDS_MAX)
        self._store.create_fulltext_search_index("text", wait_until_complete=WAIT_SECONDS_MAX)

    def add(self, notes: list[Note]) -> None:
        self._store.add([_node(note) for note in notes])

    def delete(self, id: str) -> None:
        self._store.delete(id)

    def check(self, model: Model, query: str) -> None:
        for filters, passes in _FILTERS:
            for mode, expected in (
                (VectorStoreQueryMode.DEFAULT, model.nearest(query, LIMIT, passes)),
                (VectorStoreQueryMode.TEXT_SEARCH, model.matching(query, LIMIT, passes)),
                (VectorStoreQueryMode.HYBRID, model.fused(query, LIMIT, passes, 0, (_ALPHA, 1 - _ALPHA))),
            ):
                result = self._store.query(
                    VectorStoreQuery(embed(query), LIMIT, query_str=query, mode=mode, alpha=_ALPHA, filters=filters)
                )
                notes = [Note(node.node_id, node.text, **node.metadata) for node in result.nodes]
                model.expect(f"{mode} of {query!r} with {filters}", zip(notes, result.similarities), expected, LIMIT)

    def close(self) -> None:
        self._store.client.close()
