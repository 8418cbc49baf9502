"""Serve the bare calls over HTTP and gRPC: FastAPI on uvicorn and grpcio's server, in one process without Ray.

python -m benchmarks.width.bare_server HTTP_PORT GRPC_PORT DATABASE_URL FOLDER_OR_BUCKET
"""

import json
import os
import shutil
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from tempfile import TemporaryFile
from typing import IO, Any

import grpc
import obstore
import uvicorn
from fastapi import FastAPI, Response, UploadFile
from fastapi.responses import JSONResponse, StreamingResponse
from fastapi.staticfiles import StaticFiles
from obstore.store import from_url
from sqlalchemy import create_engine

from benchmarks.width.bare_queries import QUERIES, Record
from deployments.api.playground import STATIC

SERVICE = "Bare"
CHUNK_BYTES = 2**20


class Bare:
    """Answers queries from a database, and keeps files in a folder or a bucket."""

    def __init__(self, database: str, files: str) -> None:
        self._engine = create_engine(database)
        self._folder = Path(files)
        self._bucket = from_url(files) if "://" in files else None

    def ask(self, name: str, argument: str) -> Record:
        with self._engine.connect() as connection:
            return QUERIES[name](connection, argument)

    def store(self, name: str, file: IO[bytes]) -> Record:
        """Store a file durably. The lines of a batch's file are counted."""
        file.seek(0)
        lines = sum(1 for _ in file) if name.endswith(".jsonl") else 0
        size = file.seek(0, os.SEEK_END)
        file.seek(0)
        if self._bucket is not None:
            obstore.put(self._bucket, name, file)
        else:
            with (self._folder / name).open("wb") as target:
                shutil.copyfileobj(file, target, CHUNK_BYTES)
                target.flush()
                os.fsync(target.fileno())
        return {"bytes": size, "lines": lines}

    def read(self, name: str) -> Iterator[bytes]:
        if self._bucket is not None:
            yield from map(bytes, obstore.get(self._bucket, name).stream(CHUNK_BYTES))
            return
        with (self._folder / name).open("rb") as file:
            while chunk := file.read(CHUNK_BYTES):
                yield chunk


def make_app(bare: Bare) -> FastAPI:
    async def answer_nothing() -> Response:
        return JSONResponse({})

    def ask(name: str, argument: str = "") -> Response:
        return JSONResponse(bare.ask(name, argument))

    def upload(file: UploadFile) -> Response:
        return JSONResponse(bare.store(file.filename or "file", file.file))

    def download(name: str) -> Response:
        return StreamingResponse(bare.read(name))

    app = FastAPI()
    app.add_api_route("/nothing", answer_nothing, methods=["GET", "POST"])
    app.add_api_route("/ask/{name}", ask)
    app.add_api_route("/files", upload, methods=["POST"])
    app.add_api_route("/files/{name}", download)
    app.mount("/playground", StaticFiles(directory=STATIC))
    return app


def make_handlers(bare: Bare) -> dict[str, Any]:
    """Return the gRPC methods, whose messages are JSON or a file's bytes."""

    def upload(pieces: Iterator[bytes], context: object) -> Record:
        name = next(pieces).decode()
        with TemporaryFile() as file:
            file.writelines(pieces)
            return bare.store(name, file)

    def as_json(record: Record) -> bytes:
        return json.dumps(record).encode()

    return {
        "Nothing": grpc.unary_unary_rpc_method_handler(lambda request, context: b""),
        "Ask": grpc.unary_unary_rpc_method_handler(lambda request, context: bare.ask(*request), json.loads, as_json),
        "Upload": grpc.stream_unary_rpc_method_handler(upload, response_serializer=as_json),
        "Download": grpc.unary_stream_rpc_method_handler(lambda name, context: bare.read(name.decode())),
    }


def main() -> None:
    http_port, grpc_port, database, files = sys.argv[1:]
    bare = Bare(database, files)
    server = grpc.server(ThreadPoolExecutor(2), [grpc.method_handlers_generic_handler(SERVICE, make_handlers(bare))])
    server.add_insecure_port(f"127.0.0.1:{grpc_port}")
    server.start()
    uvicorn.run(make_app(bare), host="127.0.0.1", port=int(http_port), log_level="warning")


if __name__ == "__main__":
    main()
