"""A script that serves the manual's Django views like `gunicorn --preload`: it loads the project, then forks two workers.

In each worker, a user logs in, posts a message, and prints the latest message.
"""

from __future__ import annotations

import os
import sys

import django
from django.conf import settings
from django.core.management import call_command
from django.db import connections
from django.urls import path

settings.configure(
    ALLOWED_HOSTS=["testserver"],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "site.sqlite3"}},
    INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes", "django.contrib.sessions"],
    LOGIN_URL="/login",
    MIDDLEWARE=[
        "django.contrib.sessions.middleware.SessionMiddleware",
        "django.contrib.auth.middleware.AuthenticationMiddleware",
    ],
    PASSWORD_HASHERS=["django.contrib.auth.hashers.MD5PasswordHasher"],  # it takes no time
    ROOT_URLCONF=__name__,
    SECRET_KEY="of a test",
)
django.setup()

from django.contrib.auth.models import User  # noqa: E402  (Django wants its settings first)
from django.test import Client  # noqa: E402
from views import room  # noqa: E402

urlpatterns = [path("rooms/<name>", room)]


def work(user: str) -> None:
    """What a worker does for one user."""
    browser = Client()
    assert browser.get("/rooms/lobby").headers["Location"] == "/login?next=/rooms/lobby"
    assert browser.login(username=user, password=user)
    shown = browser.post("/rooms/lobby", {"text": f"{user} is here"})
    assert shown.status_code == 200, shown.content
    print(list(shown.json()["messages"].values())[-1]["text"], flush=True)
    refused = browser.post("/rooms/private", {"text": "let me in"})
    assert (refused.status_code, refused.json()) == (403, {"error": "Only members may do this."})


call_command("migrate", verbosity=0)
for number, user in ((17, "ann"), (18, "ben")):
    User.objects.create_user(user, password=user, id=number)
connections.close_all()
for user in ("ann", "ben"):
    worker = os.fork()
    if not worker:
        work(user)
        sys.exit()
    assert os.waitpid(worker, 0)[1] == 0, f"the worker for {user} has failed"
