"""A Procrastinate application. As a program, it serves HTTP: POST /TASK defers a job."""

import json
import os
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import procrastinate

app = procrastinate.App(connector=procrastinate.PsycopgConnector(conninfo=os.environ["DATABASE_URL"]))


@app.task(name="record")
def record(key, text):
    with Path("finished").open("a", encoding="utf-8") as file:
        file.write(json.dumps([key, text]) + "\n")


@app.task(name="touch")
def touch(path):
    Path(path).touch()


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.answer(200, app.check_connection())

    def do_POST(self):
        arguments = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        try:
            self.answer(200, app.tasks[self.path.removeprefix("/")].defer(**arguments))
        except procrastinate.exceptions.ConnectorException as error:
            self.answer(500, repr(error.__cause__))

    def answer(self, status, value):
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(value).encode())

    def log_message(self, *_):
        pass


if __name__ == "__main__":
    with app.open():
        ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
