"""Calls Django's sessions and cache. driver.ts describes the protocol."""
import json
import sys
import uuid
from concurrent.futures import ThreadPoolExecutor
from functools import cache
from threading import Barrier

from django.conf import settings
from django.contrib.sessions.middleware import SessionMiddleware
from django.core.cache import caches
from django.core.cache.backends.redis import RedisCache
from django.http import HttpRequest, HttpResponse

settings.configure(SECRET_KEY="secret", SESSION_ENGINE="django.contrib.sessions.backends.cache")


@cache
def cache_at(url):
    return RedisCache(url, {"TIMEOUT": 3600})


def session(url, action, cookie):
    def view(request):
        if action == "login":
            request.session["user"] = "ada"
        if action == "logout":
            request.session.flush()
        if action == "save" and "user" in request.session:
            request.session["cart"] = str(uuid.uuid4())
        return HttpResponse(request.session.get("user", ""))

    caches["default"] = cache_at(url)
    request = HttpRequest()
    request.COOKIES["sessionid"] = cookie
    response = SessionMiddleware(view)(request)
    return {"user": response.content.decode(), "cookie": request.session.session_key}


def count(urls, key, seconds):
    barrier = Barrier(len(urls))

    def increment(store):
        barrier.wait()
        store.add(key, 0, seconds)
        return store.incr(key)

    with ThreadPoolExecutor(len(urls)) as pool:
        return list(pool.map(increment, map(cache_at, urls)))


calls = {
    "session": session,
    "count": count,
    "get": lambda url, key: cache_at(url).get(key),
    "set": lambda url, key, value: cache_at(url).set(key, value),
    "add": lambda url, key, value: cache_at(url).add(key, value),
    "fetch": lambda url, key, value: cache_at(url).get_or_set(key, value),
    "setMany": lambda url, values: cache_at(url).set_many(values),
    "getMany": lambda url, keys: cache_at(url).get_many(keys),
}

for line in sys.stdin:
    name, *args = json.loads(line)
    try:
        response = {"result": calls[name](*args)}
    except Exception as error:
        response = {"error": f"{type(error).__name__}: {error}"}
    print(json.dumps(response), flush=True)
