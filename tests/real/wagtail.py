"""A Wagtail site. Django creates the schema, and is the client in every step."""

import os
from typing import ClassVar

from psycopg.conninfo import conninfo_to_dict

from tests.real import packages
from tests.real.production import Production

_SETTINGS = """
from website.settings.dev import *
INSTALLED_APPS = list(dict.fromkeys([*INSTALLED_APPS, "django.contrib.postgres"]))
DATABASES = {{"default": {{"ENGINE": "django.db.backends.postgresql", "NAME": "app", "OPTIONS": {options!r}}}}}
"""
_WORK = """
import uuid
from django.contrib.auth.models import Group, User
from django.test import Client
from home.models import HomePage

word = "w" + uuid.uuid4().hex
editor = User.objects.create_user(word)
editor.groups.add(Group.objects.get(name="Moderators"))
browser = Client()
browser.force_login(editor)
home = HomePage.objects.get(depth=2)
for number in range(4):
    page = home.add_child(instance=HomePage(title=f"Příliš 日本 {word}", slug=f"{word}-{number}", live=False))
    page.save_revision(user=editor, log_action=True).publish(user=editor)
page.delete()
assert HomePage.objects.live().search(word).count() == 3
assert browser.get(f"/{word}-0/").status_code == 200
"""


class Wagtail(Production):
    victims = ("django_migrations", "auth_permission_pkey", "wagtailcore_revision")
    tables: ClassVar = {
        "referenced": "public.wagtailcore_page",
        "json": "public.wagtailcore_revision",
        "text_search": "public.wagtailsearch_indexentry",
        "many_to_many": "public.auth_user_groups",
    }

    def install(self) -> None:
        options = conninfo_to_dict(self.dsn(list(self)))
        (self.directory / "tested.py").write_text(_SETTINGS.format(options=options))
        self._manage("migrate")

    def work(self) -> None:
        self._manage("shell", "--command", _WORK)

    def _manage(self, *words: str) -> None:
        home = packages.wagtail()
        environment = {**os.environ, "PYTHONPATH": str(self.directory), "DJANGO_SETTINGS_MODULE": "tested"}
        packages.call(home / "bin/python", home / "site/manage.py", *words, env=environment)
