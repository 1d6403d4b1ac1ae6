"""Usage: main.py requests|reads|migrations|tenants [OPTION]"""

import json
import os
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import urlsplit

import django
from django.conf import settings
from django.core.management import call_command
from django.db import IntegrityError, connection, transaction
from django.db.models import F

TENANTS = ("tenant_a", "tenant_b", "tenant_c")


def configure(options):
    url = urlsplit(os.environ["DATABASE_URL"])
    database = {
        "ENGINE": "django_tenants.postgresql_backend",
        "HOST": url.hostname,
        "PORT": url.port,
        "USER": url.username,
        "PASSWORD": url.password,
        "NAME": url.path[1:],
        "DISABLE_SERVER_SIDE_CURSORS": "DISABLE_SERVER_SIDE_CURSORS" in options,
    }
    settings.configure(
        DATABASES={"default": database},
        DATABASE_ROUTERS=["django_tenants.routers.TenantSyncRouter"],
        SHARED_APPS=["django_tenants", "django.contrib.contenttypes", "customers"],
        TENANT_APPS=["shop"],
        INSTALLED_APPS=["django_tenants", "django.contrib.contenttypes", "customers", "shop"],
        TENANT_MODEL="customers.Tenant",
        TENANT_DOMAIN_MODEL="customers.Domain",
        TENANT_LIMIT_SET_CALLS="TENANT_LIMIT_SET_CALLS" in options,
        DEFAULT_AUTO_FIELD="django.db.models.AutoField",
    )
    django.setup()


def reads():
    from shop.models import Item

    print(list(Item.objects.order_by("id").values_list()))
    with transaction.atomic():
        print([item.name for item in Item.objects.order_by("id").iterator(chunk_size=2)])


def requests():
    from shop.models import Item

    Item.objects.bulk_create(Item(name=f"new {number}", code=10 + number) for number in range(8))
    with transaction.atomic():
        Item.objects.select_for_update().get(id=1)
        Item.objects.filter(id=1).update(code=F("code") + 100)
        try:
            with transaction.atomic():
                Item.objects.create(name="new 1", code=0)
        except IntegrityError as error:
            print(type(error))
    print(Item.objects.get_or_create(name="other", defaults={"code": 30}))
    print([item.code for item in Item.objects.order_by("id").iterator(chunk_size=2)])
    reads()


def migrations():
    from customers.models import Tenant
    from django_tenants.utils import schema_context
    from shop.models import Order

    call_command("migrate_schemas", shared=True, verbosity=0)
    for name in TENANTS:
        Tenant(schema_name=name).save(verbosity=0)
    call_command("migrate_schemas", "shop", "0001", tenant=True, verbosity=0)
    call_command("migrate_schemas", verbosity=0)
    for name in TENANTS:
        with schema_context(name):
            Order.objects.create(owner=name)
            print(list(Order.objects.values_list()))


def serve(name, over):
    """Write and read as one tenant, outside transactions. Return the IDs of the new rows."""
    from shop.models import Order

    connection.set_schema(name)
    written = []
    while not over.wait(0.05):
        order = Order.objects.create(owner=name)
        written.append(order.id)
        owners = set(Order.objects.values_list("owner", flat=True).distinct())
        assert owners == {name}, f"{name} has read the rows of {owners}"
    return written


def tenants():
    """Serve all tenants at once until standard input ends."""
    over = threading.Event()
    with ThreadPoolExecutor(len(TENANTS)) as pool:
        served = {name: pool.submit(serve, name, over) for name in TENANTS}
        print("started", flush=True)
        sys.stdin.read()
        over.set()
    print(json.dumps({name: each.result() for name, each in served.items()}))


if __name__ == "__main__":
    configure(sys.argv[2:])
    globals()[sys.argv[1]]()
