"""Uses redis-py, plain and in cluster mode, at the port in the first argument. redis.test.ts runs this file."""
import sys

import redis

port = int(sys.argv[1])
keys = [f"python:{index}" for index in range(24)]

client = redis.Redis(host="127.0.0.1", port=port, db=2, decode_responses=True)
assert client.mset({key: 1 for key in keys})
assert set(client.scan_iter("python:*")) == set(keys)
assert client.pipeline().incr(keys[0]).expire(keys[0], 600).get(keys[1]).execute() == [2, True, "1"]
assert client.hset("hash", mapping={"name": "Ada"}) == 1 and client.hgetall("hash") == {"name": "Ada"}
assert client.sadd("set", "a", "b") == 2 and client.smembers("set") == {"a", "b"}


def double(pipeline):
    value = int(pipeline.get(keys[0]))
    pipeline.multi()
    pipeline.set(keys[0], 2 * value)


client.transaction(double, keys[0])
assert client.get(keys[0]) == "4"

with client.lock("lock", timeout=600) as lock:
    assert not client.lock("lock").acquire(blocking=False)
    assert lock.extend(600)
assert not client.exists("lock")

subscriber = client.pubsub()
subscriber.subscribe("python")
assert subscriber.get_message(timeout=60)["type"] == "subscribe"
client.publish("python", "hello")
assert subscriber.get_message(timeout=60)["data"] == "hello"

# Old versions, such as Debian's, refuse cluster mode unless INFO announces it. Later ones do not ask.
if redis.VERSION < (5, 1):
    redis.Redis.info = lambda self: {"cluster_enabled": 1}
cluster = redis.RedisCluster(host="127.0.0.1", port=port)
assert [cluster.incr(key) for key in keys] == [1] * len(keys)
assert cluster.mget_nonatomic(keys) == [b"1"] * len(keys)
assert sorted(cluster.scan_iter("python:*")) == sorted(key.encode() for key in keys)
assert cluster.delete(*keys) == len(keys)
print("done")
