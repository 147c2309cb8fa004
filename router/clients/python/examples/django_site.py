"""A Django site in one file, whose view works on an order under its lock.

Start `wardlock dev`, then run `gunicorn --worker-class gevent django_site` in this directory, or any other WSGI server,
and `curl -X POST localhost:8000/orders/42/pay`.
"""

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.db import connection, transaction
from django.http import HttpRequest, JsonResponse
from django.urls import path

import wardlock

client = wardlock.Client()  # Each worker process gets its own connection.


def pay(request: HttpRequest, order: int) -> JsonResponse:
    try:
        # The lock is outside the transaction, so the next holder sees the commit.
        with client.lock(f"orders/{order}", wait=20) as lock, transaction.atomic(), connection.cursor() as cursor:
            cursor.execute("SELECT %s", [lock.token])  # A real site stores the fencing token, and refuses lower ones.
            lock.check()  # A loss rolls the transaction back.
            return JsonResponse({"order": order, "token": cursor.fetchone()[0]})
    except wardlock.NotAcquired:
        return JsonResponse({"error": "the order is busy"}, status=409)


settings.configure(
    ROOT_URLCONF=__name__,
    ALLOWED_HOSTS=["localhost", "127.0.0.1"],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
)
urlpatterns = [path("orders/<int:order>/pay", pay)]
application = get_wsgi_application()
