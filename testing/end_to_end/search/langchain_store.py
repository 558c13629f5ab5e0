"""LangChain's vector store, and its full-text and hybrid retrievers."""

from typing import Any

from failover import LIMIT, OVERSAMPLING
from harness import WAIT_SECONDS_MAX
from langchain_core.documents import Document
from langchain_core.embeddings import Embeddings
from langchain_mongodb import MongoDBAtlasVectorSearch
from langchain_mongodb.retrievers import MongoDBAtlasFullTextSearchRetriever, MongoDBAtlasHybridSearchRetriever
from model import DIMENSIONS, Filter, Model, Note, embed

_MMR_CANDIDATES = 15
_FILTERS: list[tuple[dict[str, Any] | None, Filter]] = [
    (None, lambda note: True),
    ({"topic": "garden"}, lambda note: note.topic == "garden"),
    (
        {"$and": [{"year": {"$gte": 2008}}, {"topic": {"$ne": "garden"}}]},
        lambda note: note.year >= 2008 and note.topic != "garden",
    ),
]


class HashedWords(Embeddings):
    def embed_documents(self, texts: list[str]) -> list[list[float]]:
        return [embed(text) for text in texts]

    def embed_query(self, text: str) -> list[float]:
        return embed(text)


def _note(document: Document) -> Note:
    return Note(document.metadata["_id"], document.page_content, document.metadata["topic"], document.metadata["year"])


def _scored(documents: list[Document]) -> list[tuple[Note, float]]:
    return [(_note(document), document.metadata["score"]) for document in documents]


class LangChain:
    def __init__(self, uri: str) -> None:
        self._store = MongoDBAtlasVectorSearch.from_connection_string(uri, "langchain.notes", HashedWords())

    def create_indexes(self) -> None:
        self._store.create_vector_search_index(DIMENSIONS, ["topic"], wait_until_complete=WAIT_SECONDS_MAX)
        self._store.create_vector_search_index(DIMENSIONS, ["topic", "year"], update=True, wait_until_complete=WAIT_SECONDS_MAX)
        # A retriever creates its index if there is none.
        self._full_text(None)

    def add(self, notes: list[Note]) -> None:
        self._store.add_documents([Document(note.text, id=note.id, metadata=note.metadata) for note in notes])

    def delete(self, id: str) -> None:
        self._store.delete([id])

    def check(self, model: Model, query: str) -> None:
        for condition, passes in _FILTERS:
            what = f"{query!r} with filter {condition}"
            options = {"k": LIMIT, "pre_filter": condition, "oversampling_factor": OVERSAMPLING}

            similar = [(_note(it), score) for it, score in self._store.similarity_search_with_score(query, **options)]
            model.expect(f"similarity of {what}", similar, model.nearest(query, LIMIT, passes), LIMIT)

            retriever = self._store.as_retriever(search_type="mmr", search_kwargs={"fetch_k": _MMR_CANDIDATES, **options})
            diverse = [document.id for document in retriever.invoke(query)]
            expected = model.diverse(query, LIMIT, _MMR_CANDIDATES, passes)
            assert diverse == expected, f"MMR of {what}: got {diverse}, expected {expected}"

            matching = _scored(self._full_text(condition).invoke(query))
            model.expect(f"full text of {what}", matching, model.matching(query, LIMIT, passes), LIMIT)

            # Unequal weights tell the two rankings apart.
            hybrid = MongoDBAtlasHybridSearchRetriever(
                vectorstore=self._store, search_index_name="text", vector_weight=2, **options
            )
            model.expect(f"hybrid of {what}", _scored(hybrid.invoke(query)), model.fused(query, LIMIT, passes, 60, (2, 1)), LIMIT)

    def close(self) -> None:
        self._store.close()

    def _full_text(self, condition: dict[str, Any] | None) -> MongoDBAtlasFullTextSearchRetriever:
        return MongoDBAtlasFullTextSearchRetriever(
            collection=self._store.collection,
            search_index_name="text",
            search_field="text",
            k=LIMIT,
            filter=condition,
            auto_index_timeout=WAIT_SECONDS_MAX,
        )
