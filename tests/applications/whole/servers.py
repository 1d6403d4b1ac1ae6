"""Seven servers, each used through its own HTTP API. Telemetry, update checks and federation are off."""

import json
import shutil
from base64 import b64encode
from itertools import count
from urllib.parse import urlencode

import psycopg

from tests.applications.whole import packages
from tests.applications.whole.application import Application, OperationError

USER = "operator"
PASSWORD = "only-for-this-test"
BASIC = {"Authorization": "Basic " + b64encode(f"{USER}:{PASSWORD}".encode()).decode()}


def all_pages(fetch):
    """Join the lists that `fetch(page, offset)` returns, up to the first empty one."""
    items = []
    for page in count(1):
        more = fetch(page, len(items))
        if not more:
            break
        items += more
    return items


class Gitea(Application):
    """Creates issues. Its driver, lib/pq, parses the unnamed statement in one round trip and runs it in the next."""

    STORED = "SELECT name, content FROM issue"
    WIDENED = ("issue", "name", "varchar(500)")
    PINS = ("unnamed_statement",)
    QUERIES_AFTER_COMMIT = True  # it reads the new issue
    ISSUES = f"/api/v1/repos/{USER}/tracker/issues"

    def migrate(self):
        # Gitea refuses to run as root, and another user may have no access to the cache.
        self.program = shutil.copy(packages.gitea() / "bin/gitea", self.directory)
        self.drop_root()
        self.environment["GITEA_WORK_DIR"] = str(self.directory)
        self.configuration = ("--config", self.directory / "app.ini")
        (self.directory / "app.ini").write_text(
            "[database]\nDB_TYPE = postgres\n"
            f"HOST = {self.login['host']}:{self.login['port']}\nNAME = {self.login['dbname']}\n"
            f"USER = {self.login['user']}\nPASSWD = {self.login['password']}\n"
            f"[server]\nHTTP_ADDR = 127.0.0.1\nHTTP_PORT = {self.port}\nDISABLE_SSH = true\nOFFLINE_MODE = true\n"
            "[security]\nINSTALL_LOCK = true\n"
            "[cron.update_checker]\nENABLED = false\n"
            "[log]\nLEVEL = warn\n"
        )
        shutil.chown(self.directory / "app.ini", self.user)  # Gitea adds its secrets
        self.run(self.program, *self.configuration, "migrate")

    def start(self):
        account = ("--username", USER, "--password", PASSWORD, "--email", f"{USER}@example.invalid")
        self.run(self.program, *self.configuration, "admin", "user", "create", *account, "--must-change-password=false")
        self.serve(self.program, *self.configuration, "web", ready="/api/healthz")
        self.headers = BASIC
        token = self.request(f"/api/v1/users/{USER}/tokens", {"name": "test", "scopes": ["all"]})
        self.headers = {"Authorization": f"token {token['sha1']}"}
        self.request("/api/v1/user/repos", {"name": "tracker"})

    def store(self, key, text):
        issue = self.request(self.ISSUES, {"title": key, "body": text})
        if not issue["id"]:  # Gitea's answer if a query fails after the commit, while it loads the issue's details
            raise OperationError("an empty issue")
        assert (issue["title"], issue["body"]) == (key, text), issue

    def read(self):
        issues = all_pages(lambda page, _: self.request(f"{self.ISSUES}?sort=oldest&limit=50&page={page}"))
        return [(issue["title"], issue["body"]) for issue in issues]


class Miniflux(Application):
    """Creates categories, also through lib/pq."""

    STORED = "SELECT split_part(title, '=', 1), split_part(title, '=', 2) FROM categories WHERE title <> 'All'"
    WIDENED = ("categories", "user_id", "bigint")
    PINS = ("unnamed_statement",)

    def migrate(self):
        self.program = packages.miniflux() / "path/miniflux"
        self.environment["DATABASE_URL"] = self.url
        self.run(self.program, "-migrate")

    def start(self):
        self.environment |= {"CREATE_ADMIN": "1", "ADMIN_USERNAME": USER, "ADMIN_PASSWORD": PASSWORD}
        self.environment["LISTEN_ADDR"] = f"127.0.0.1:{self.port}"
        self.serve(self.program, ready="/healthcheck")
        self.headers = BASIC

    def store(self, key, text):
        assert self.request("/v1/categories", {"title": f"{key}={text}"})["title"] == f"{key}={text}"

    def read(self):
        titles = [category["title"] for category in self.request("/v1/categories")]
        return [tuple(title.split("=")) for title in titles if title != "All"]


class MediaWiki(Application):
    """Creates pages. It connects for each request, takes advisory locks, and gets new IDs from `lastval`."""

    # A wrong ID would attach one page's revision or text to another page.
    STORED = """
        SELECT lower(page_title), old_text FROM mediawiki.page
        JOIN mediawiki.revision ON rev_id = page_latest AND rev_page = page_id
        JOIN mediawiki.slots ON slot_revision_id = rev_id
        JOIN mediawiki.content ON content_id = slot_content_id
        JOIN mediawiki.text ON content_address = 'tt:' || old_id
        WHERE page_title <> 'Main_Page'
    """
    WIDENED = ("mediawiki.page", "page_len", "bigint")
    PINS = ("advisory_lock",)
    QUERIES_AFTER_COMMIT = True  # its deferred updates
    NESTS_CONNECTIONS = True  # for its object cache

    def migrate(self):
        self.root = packages.mediawiki() / "usr/share/mediawiki"
        settings = self.directory / "LocalSettings.php"
        self.environment["MW_CONFIG_FILE"] = str(settings)
        self.run(
            *("php", self.root / "maintenance/install.php", "--dbtype=postgres"),
            *(f"--dbserver={self.login['host']}", f"--dbport={self.login['port']}", f"--dbname={self.login['dbname']}"),
            *(f"--dbuser={self.login['user']}", f"--dbpass={self.login['password']}"),
            *(f"--server=http://127.0.0.1:{self.port}", "--scriptpath=", f"--confpath={self.directory}"),
            *(f"--pass={PASSWORD}", "Wiki", USER),
        )
        with settings.open("a") as file:
            file.write(f"$wgCacheDirectory = '{self.directory}/cache';\n$wgPingback = false;\n$wgRateLimits = [];\n")
            file.write("$wgShowExceptionDetails = true;\n")
        self.run("php", self.root / "maintenance/update.php", "--quick")

    def start(self):
        self.environment["PHP_CLI_SERVER_WORKERS"] = "4"
        server = ("php", "-q", "-d", "opcache.enable_cli=1", "-S", f"127.0.0.1:{self.port}", "-t", self.root)
        self.serve(*server, ready="/api.php?action=query&format=json")

    def api(self, **form):
        answer = self.request("/api.php", form={"format": "json", "formatversion": 2, **form})
        if "error" in answer:
            raise OperationError(answer["error"])
        return answer

    def store(self, key, text):
        edit = self.api(action="edit", title=key, text=text, createonly=1, token="+\\")["edit"]
        assert (edit["result"], edit["title"].lower()) == ("Success", key)

    def read(self):
        query = {"generator": "allpages", "gaplimit": 50, "prop": "revisions", "rvprop": "content", "rvslots": "main"}
        pages, position = [], {}
        while position is not None:
            answer = self.api(action="query", **query, **position)
            pages += [page for page in answer["query"]["pages"] if page["title"] != "Main Page"]
            position = answer.get("continue")
        return [(page["title"].lower(), page["revisions"][0]["slots"]["main"]["content"]) for page in pages]


class Airflow(Application):
    """Creates variables. Its migration holds an advisory lock, but within a transaction, which needs no pin."""

    STORED = "SELECT key, description FROM variable"
    WIDENED = ("variable", "key", "varchar(500)")

    def migrate(self):
        self.program = packages.python_application("airflow") / "bin/airflow"
        self.environment |= {
            "AIRFLOW_HOME": str(self.directory),
            "AIRFLOW__DATABASE__SQL_ALCHEMY_CONN": self.url,
            "AIRFLOW__CORE__LOAD_EXAMPLES": "false",
            "AIRFLOW__CORE__SIMPLE_AUTH_MANAGER_ALL_ADMINS": "true",
        }
        self.run(self.program, "db", "migrate")

    def start(self):
        listen = ("--host", "127.0.0.1", "--port", self.port)
        self.serve(self.program, "api-server", *listen, "--workers", 1, ready="/api/v2/version")
        self.headers = {"Authorization": f"Bearer {self.request('/auth/token')['access_token']}"}

    def store(self, key, text):
        # The value is stored encrypted, so the description repeats it for STORED.
        variable = self.request("/api/v2/variables", {"key": key, "value": text, "description": text})
        assert (variable["key"], variable["value"]) == (key, text)

    def read(self):
        variables = all_pages(lambda _, offset: self.request(f"/api/v2/variables?offset={offset}")["variables"])
        return [(variable["key"], variable["value"]) for variable in variables]


class Prefect(Application):
    """Creates variables through asyncpg, while its services poll and listen."""

    STORED = "SELECT name, value #>> '{}' FROM variable"
    WIDENED = ("variable", "name", "text")
    PINS = ("listen", "prepare", "unnamed_statement")
    LISTENERS = 1

    def migrate(self):
        self.program = packages.python_application("prefect") / "bin/prefect"
        # Prefect accepts only SQLAlchemy's asyncpg dialect, which has another name for sslmode.
        url = self.url.replace("postgresql://", "postgresql+asyncpg://").replace("sslmode=", "ssl=")
        self.environment |= {
            "PREFECT_HOME": str(self.directory),
            "PREFECT_SERVER_DATABASE_CONNECTION_URL": url,
            "PREFECT_SERVER_ANALYTICS_ENABLED": "false",
            "PREFECT_SERVER_UI_ENABLED": "false",
            "DO_NOT_TRACK": "1",
        }
        self.run(self.program, "server", "database", "upgrade", "--yes")

    def start(self):
        self.serve(self.program, "server", "start", "--host", "127.0.0.1", "--port", self.port, ready="/api/ready")

    def store(self, key, text):
        variable = self.request("/api/variables/", {"name": key, "value": text})
        assert (variable["name"], variable["value"]) == (key, text)

    def read(self):
        variables = all_pages(lambda _, offset: self.request("/api/variables/filter", {"offset": offset}))
        return [(variable["name"], variable["value"]) for variable in variables]


class Synapse(Application):
    """Sends messages to a room, through psycopg2."""

    WIDENED = ("event_json", "format_version", "bigint")
    WRITES_UNLOGGED = True  # its locks
    STORED = """
        SELECT json::jsonb #>> '{content,key}', json::jsonb #>> '{content,body}'
        FROM events JOIN event_json USING (event_id) WHERE type = 'm.room.message'
    """
    QUERIES_AFTER_COMMIT = True  # it deletes the row of a lock
    API = "/_matrix/client/v3"

    def migrate(self):
        self.programs = packages.python_application("synapse") / "bin"
        self.configuration = self.directory / "homeserver.yaml"
        listener = {"port": self.port, "bind_addresses": ["127.0.0.1"], "type": "http"}
        configuration = {
            "server_name": "localhost",
            "report_stats": False,
            "trusted_key_servers": [],
            "federation_domain_whitelist": [],
            "listeners": [listener | {"resources": [{"names": ["client"]}]}],
            "database": {"name": "psycopg2", "args": {"dsn": self.url}},
            "signing_key_path": str(self.directory / "signing.key"),
            "media_store_path": str(self.directory / "media"),
            "macaroon_secret_key": PASSWORD,
            "enable_registration": True,
            "enable_registration_without_verification": True,
            "rc_message": {"per_second": 1000, "burst_count": 1000},
        }
        self.configuration.write_text(json.dumps(configuration))
        self.run(self.programs / "synapse_homeserver", "--config-path", self.configuration, "--generate-keys")
        migration = (self.programs / "update_synapse_database", "--database-config", self.configuration)
        self.run(*migration, "--run-background-updates")

    def start(self):
        self.serve(self.programs / "synapse_homeserver", "--config-path", self.configuration, ready="/health")
        account = {"username": USER, "password": PASSWORD, "auth": {"type": "m.login.dummy"}}
        self.headers = {"Authorization": f"Bearer {self.request(f'{self.API}/register', account)['access_token']}"}
        self.room = f"{self.API}/rooms/{self.request(f'{self.API}/createRoom', {})['room_id']}"

    def store(self, key, text):
        message = {"msgtype": "m.text", "key": key, "body": text}
        assert self.request(f"{self.room}/send/m.room.message/{key}", message, method="PUT")["event_id"]

    def read(self):
        events, query = [], {"dir": "f", "limit": 500}
        while query.get("from", "") is not None:
            answer = self.request(f"{self.room}/messages?{urlencode(query)}")
            events += answer["chunk"]
            query["from"] = answer.get("end")
        messages = [event["content"] for event in events if event["type"] == "m.room.message"]
        return [(message["key"], message["body"]) for message in messages]


class PostGraphile(Application):
    """Creates notes through GraphQL. It gives node-postgres a name for each statement."""

    STORED = "SELECT key, body FROM notes"
    WIDENED = ("notes", "key", "varchar(200)")
    PINS = ("prepare",)

    def migrate(self):
        with psycopg.connect(self.url) as connection:
            connection.execute("CREATE TABLE notes (key varchar(50) PRIMARY KEY, body text)")

    def start(self):
        program = packages.postgraphile() / "node_modules/postgraphile/cli.js"
        place = ("--host", "127.0.0.1", "--port", self.port)
        self.serve("node", program, "--connection", self.url, *place, "--disable-query-log", ready="/graphiql")

    def graphql(self, query, **variables):
        answer = self.request("/graphql", {"query": query, "variables": variables})
        if "errors" in answer:
            raise OperationError(answer["errors"])
        return answer["data"]

    def store(self, key, text):
        mutation = "mutation($note: NoteInput!) { createNote(input: {note: $note}) { note { body } } }"
        assert self.graphql(mutation, note={"key": key, "body": text})["createNote"]["note"]["body"] == text

    def read(self):
        return [
            (note["key"], note["body"])
            for note in self.graphql("{ allNotes { nodes { key body } } }")["allNotes"]["nodes"]
        ]
