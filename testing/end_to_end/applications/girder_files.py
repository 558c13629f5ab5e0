"""The Girder data management server through its REST API: accounts, permissions, uploads, metadata and search."""

import io
import os
import socket
import subprocess
import sys
import tempfile
from typing import Any

from girder_client import GirderClient, HttpError
from harness import free_port, wait_for

PASSWORD = "scenario password"


def register(url: str, login: str) -> tuple[Any, Any]:
    client = GirderClient(apiUrl=url)
    user = client.createUser(login, f"{login}@example.com", login, "Example", PASSWORD)
    client.authenticate(login, PASSWORD)
    return client, user


def names(rows: Any) -> list[str]:
    return [row["name"] for row in rows]


def exercise(url: str, directory: str) -> None:
    (admin, _), (guest, guest_user) = register(url, "alice"), register(url, "bruno")
    admin.post("assetstore", {"type": 0, "name": "files", "root": directory})
    collection = admin.createCollection("Survey", public=True)
    public, private = (
        admin.createFolder(collection["_id"], name, parentType="collection", public=name == "Maps") for name in ("Maps", "Raw")
    )
    for folder, name in [(public, "river delta"), (public, "River and river banks"), (public, "coast"), (private, "river depth")]:
        content = name.encode() * 1000
        file = admin.uploadStreamToFolder(folder["_id"], io.BytesIO(content), name, len(content))
        admin.addMetadataToItem(file["itemId"], {"survey": {"length": len(name)}})
    print("download", b"".join(admin.downloadFileAsIterator(file["_id"])) == content)
    print("page", names(guest.get("item", {"folderId": public["_id"], "sort": "lowerName", "offset": 1, "limit": 2})))

    def search(label: str) -> None:
        print(label, "folders", names(guest.listFolder(collection["_id"], "collection")))
        for mode in ("text", "prefix"):
            found = guest.get("resource/search", {"q": "river", "mode": mode, "types": '["item"]'})
            print(label, mode, sorted(names(found["item"])))

    search("guest")
    try:
        guest.getFolder(private["_id"])
    except HttpError as error:
        print("private folder", error.status)
    group = admin.post("group", {"name": "Surveyors"})
    admin.post(f"group/{group['_id']}/invitation", {"userId": guest_user["_id"], "force": True, "quiet": True})
    admin.setFolderAccess(private["_id"], {"users": [], "groups": [{"id": group["_id"], "level": 0}]}, False)
    search("group member")
    copy = admin.post(f"item/{file['itemId']}/copy", {"folderId": private["_id"]})
    print("copy", copy["name"], copy["meta"])
    admin.put(f"folder/{private['_id']}", {"parentType": "folder", "parentId": public["_id"]})
    print("moved", admin.get(f"folder/{public['_id']}/details"), admin.getCollection(collection["_id"])["size"])
    admin.delete(f"item/{copy['_id']}")
    print("consistency check", admin.put("system/check"), admin.getCollection(collection["_id"])["size"])


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def main() -> None:
    port = free_port()
    environment = {**os.environ, "GIRDER_MONGO_URI": sys.argv[1], "GIRDER_EMAIL_TO_CONSOLE": "1"}
    command = [sys.executable, "-m", "uvicorn", "girder.asgi:app", "--port", str(port)]
    with tempfile.TemporaryDirectory() as directory, subprocess.Popen(command, env=environment, stdout=sys.stderr) as server:
        try:
            wait_for("Girder", lambda: server.poll() is not None or is_listening(port))
            assert server.poll() is None, "Girder did not start"
            exercise(f"http://127.0.0.1:{port}/api/v1", directory)
        finally:
            server.terminate()


if __name__ == "__main__":
    main()
