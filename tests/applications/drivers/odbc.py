"""psqlODBC through pyodbc, with one connection and cursor for each client. See workload.py for the output."""

import os
import sys
import time
from itertools import count
from threading import Event, Thread
from urllib.parse import unquote, urlsplit

import pyodbc

URL = urlsplit(os.environ["DATABASE_URL"])
OPTION = ";UseServerSidePrepare=0" if "UNPINNED" in os.environ else ""
LOGIN = f"Database={URL.path[1:]};Uid={URL.username};Pwd={unquote(URL.password)}"
OPERATIONS = (["READ"], ["WRITE"], ["WRITE", "READ"])
pyodbc.pooling = False
over = Event()


def connect():
    place = f"Driver={{PostgreSQL Unicode}};Server={URL.hostname};Port={URL.port}"
    return pyodbc.connect(f"{place};{LOGIN}{OPTION}", autocommit=True).cursor()


def operate(cursor, client, number, answers):
    names = OPERATIONS[number % 3]
    cursor.connection.autocommit = len(names) == 1
    for name in names:
        answers.append(cursor.execute(os.environ[name].replace("{client}", str(client)), str(number)).fetchall()[0][0])
    cursor.commit()


def work(client, pause_ms):
    cursor = None
    for number in count():
        answers, problem = [], ""
        try:
            cursor = cursor or connect()
            operate(cursor, client, number, answers)
        except pyodbc.Error as error:
            problem = " ".join(str(error).split())
            cursor = None
        os.write(1, f"{client}\t{number}\t{' '.join(answers)}\t{problem}\n".encode())
        time.sleep(int(pause_ms) / 1000)
        if over.is_set():
            return


for each in enumerate(os.environ["PAUSES_MS"].split()):
    Thread(target=work, args=each).start()
sys.stdin.read()
over.set()
