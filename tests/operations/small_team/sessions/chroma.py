"""A session with Chroma's client. usage: chroma.py ordinary | chroma.py destructive NUMBER"""

import os
import sys

import chromadb

client = chromadb.HttpClient(host="127.0.0.1", port=int(os.environ["PROXY_PORT"]))


def notes():
    return client.get_collection("notes", embedding_function=None)


def open_collection(name):
    return client.get_or_create_collection(name, embedding_function=None)


DESTRUCTIVE = [
    lambda: notes().delete(ids=["a"]),
    lambda: client.delete_collection("scratch"),
]

ORDINARY = [
    client.heartbeat,
    client.get_version,
    client.get_max_batch_size,
    client.get_user_identity,
    lambda: open_collection("notes"),
    lambda: open_collection("scratch"),
    lambda: client.create_collection(f"run-{os.getpid()}", embedding_function=None),
    client.list_collections,
    client.count_collections,
    notes,
    lambda: notes().add(ids=["a"], embeddings=[[1, 0]], documents=["red apples"]),
    lambda: notes().add(ids=["b", "c"], embeddings=[[0, 1], [1, 1]], metadatas=[{"n": 1}, {"n": 2}]),
    lambda: notes().upsert(ids=["d"], embeddings=[[2, 1]], documents=["green pears"]),
    lambda: notes().update(ids=["b"], metadatas=[{"n": 3}]),
    lambda: notes().count(),
    lambda: notes().peek(),
    lambda: notes().get(ids=["a"]),
    lambda: notes().get(where={"n": 3}),
    lambda: notes().get(where_document={"$contains": "apples"}),
    lambda: notes().get(limit=2, offset=1, include=["embeddings"]),
    lambda: notes().query(query_embeddings=[[1, 0]], n_results=2),
    lambda: notes().query(query_embeddings=[[0, 1]], where={"n": {"$gt": 1}}),
    lambda: notes().query(query_embeddings=[[1, 1], [2, 0]], include=["distances"]),
    lambda: open_collection("scratch").upsert(ids=["a"], embeddings=[[1, 2]]),
    # The path of this one ends with the collection's id, so `observed` offers no route for it.
    lambda: notes().modify(metadata={"owner": "sam"}),
]

if sys.argv[1] == "destructive":
    DESTRUCTIVE[int(sys.argv[2])]()
else:
    for number, call in enumerate(ORDINARY):
        try:
            call()
            print("passed:", number)
        except Exception as error:
            print("failed:", number, error)
